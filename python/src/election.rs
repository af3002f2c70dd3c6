//! Elections.

use pyo3::prelude::*;
use rgroups::{Channel, Leader};

use crate::address::Address;
use crate::failure::Failure;
use crate::fork::Owned;
use crate::lock::{Lock, Target};
use crate::operation::{Operation, Output};
use crate::stream::Stream;

#[pyclass(frozen, module = "rgroups._native")]
pub(crate) struct Election(Owned<(Channel, rgroups::Election)>);

impl Election {
    pub(crate) fn new(channel: &Channel, name: &str) -> Self {
        Self(Owned::new((channel.clone(), channel.election(name))))
    }
}

fn fields(leader: Option<Leader>) -> Option<(Address, u64)> {
    leader.map(|leader| (Address(leader.member), leader.term))
}

#[pymethods]
impl Election {
    /// Returns the lock whose holder leads.
    fn candidacy(&self) -> PyResult<Lock> {
        let (channel, election) = self.0.get()?;
        Ok(Lock::new(channel, Target::Leadership(election.clone())))
    }

    fn leader(&self) -> PyResult<Operation> {
        let election = self.0.get()?.1.clone();
        Ok(Operation::new(async move { election.leader().await.map(fields) }))
    }

    fn leaders(&self) -> PyResult<Stream> {
        let leaders = self.0.get()?.1.leaders().map_err(Failure::from)?;
        Ok(Stream::new(leaders, |leader| Output::new(fields(leader))))
    }
}
