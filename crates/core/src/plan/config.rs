//! The configuration of one protocol in a [plan](crate::plan::StackPlan).

use super::{PlanProblem, StackPlan};
use crate::Protocol;
use crate::protocols::discovery::Discovery;
use crate::protocols::transport::{InProcessConfig, TcpConfig, TransportConfig, UdpConfig};
use crate::stack::net::Listener;
use crate::stack::provider::DiscoveryProvider;
use crate::types::attributes::{AttrError, AttrInfo, Attributes};
use crate::wire::ProtId;
use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::any::Any;
use core::fmt;
use derive_more::{Deref, DerefMut};

/// Builds a protocol from its configuration. Built-in and custom protocols implement it alike.
///
/// Declare the configuration with [`attributes!`](crate::attributes), which supplies its name and
/// attributes, and add it to a [`Registry`](super::Registry) or directly to a [`StackPlan`].
pub trait ProtocolFactory: Attributes + Any + fmt::Debug + Send + Sync {
    /// Creates the layer. Validation calls this too, so it must have no side effects.
    fn build(&self) -> Box<dyn Protocol>;

    /// Creates the layer of a member that is about to start. Unlike [`ProtocolFactory::build`], it
    /// may read files and generate keys.
    ///
    /// # Errors
    ///
    /// Returns one sentence that names the attribute and the problem.
    fn open(&self) -> Result<Box<dyn Protocol>, String> {
        Ok(self.build())
    }

    /// Fills in the unset attributes whose defaults depend on other protocols of `plan`. Called on
    /// a copy before [`ProtocolFactory::open`] and [`ProtocolFactory::provider`].
    fn derive(&mut self, _plan: &StackPlan) {}

    /// Reports attribute values that are invalid, alone or in this plan.
    fn check(&self, _plan: &StackPlan, _problems: &mut Vec<PlanProblem>) {}

    /// Returns the bits that the protocol sets in its member's UUID; see
    /// [`capabilities`](crate::types::capabilities).
    fn capabilities(&self) -> u32 {
        0
    }

    /// Returns the TCP listener that the layer needs for its own
    /// [streams](crate::stack::net::StreamOp).
    fn listener(&self) -> Option<Listener> {
        None
    }

    /// Creates the provider of a layer built by
    /// [`Discovery::with_provider`](crate::protocols::discovery::Discovery::with_provider). It must
    /// not block or connect; the provider's own methods may.
    fn provider(&self) -> Option<Box<dyn DiscoveryProvider>> {
        None
    }
}

/// The configuration of one protocol, of any [`ProtocolFactory`] type.
#[derive(derive_more::Debug, Deref, DerefMut)]
#[debug("{factory:?}")]
pub struct ProtocolConfig {
    #[deref(forward)]
    #[deref_mut(forward)]
    factory: Box<dyn ProtocolFactory>,
    /// Clones `factory` as its concrete type.
    clone: fn(&ProtocolConfig) -> Option<ProtocolConfig>,
    /// The attribute `id`.
    pub(super) id: Option<ProtId>,
}

impl<F: ProtocolFactory + Clone> From<F> for ProtocolConfig {
    fn from(factory: F) -> Self {
        Self {
            factory: Box::new(factory),
            clone: |this| this.get::<F>().cloned().map(Self::from),
            id: None,
        }
    }
}

impl Clone for ProtocolConfig {
    fn clone(&self) -> Self {
        let clone =
            (self.clone)(self).expect("`factory` should have the type that `clone` expects");
        Self { id: self.id, ..clone }
    }
}

impl ProtocolConfig {
    /// Creates the configuration of a protocol without attributes. `build` creates the layer.
    #[must_use]
    pub fn custom<P: Protocol>(
        name: &'static str,
        build: impl Fn() -> P + Send + Sync + 'static,
    ) -> Self {
        NoAttributes { name, build: Arc::new(move || Box::new(build())), provider: None }.into()
    }

    /// Creates the configuration of a discovery protocol without attributes. `id` is the protocol
    /// id of its header, and `open` creates the provider of each member.
    #[must_use]
    pub fn discovery<D: DiscoveryProvider>(
        name: &'static str,
        id: ProtId,
        open: impl Fn() -> D + Send + Sync + 'static,
    ) -> Self {
        let build = Arc::new(move || Box::new(Discovery::with_provider(name, id)) as _);
        NoAttributes { name, build, provider: Some(Arc::new(move || Box::new(open()))) }.into()
    }

    /// Returns the protocol's name.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.protocol()
    }

    /// Returns the configuration if it is an `F`.
    #[must_use]
    pub fn get<F: ProtocolFactory>(&self) -> Option<&F> {
        (&*self.factory as &dyn Any).downcast_ref()
    }

    /// Returns the configuration for modification if it is an `F`.
    pub fn get_mut<F: ProtocolFactory>(&mut self) -> Option<&mut F> {
        (&mut *self.factory as &mut dyn Any).downcast_mut()
    }

    /// Returns the configuration if the protocol is a transport.
    #[must_use]
    pub fn transport(&self) -> Option<TransportConfig> {
        let udp = self.get::<UdpConfig>().cloned().map(Into::into);
        udp.or_else(|| self.get::<TcpConfig>().cloned().map(Into::into))
            .or_else(|| self.get::<InProcessConfig>().cloned().map(Into::into))
    }
}

/// A protocol without attributes.
#[derive(Clone, derive_more::Debug)]
#[debug("{name}")]
struct NoAttributes {
    name: &'static str,
    build: Constructor<dyn Protocol>,
    provider: Option<Constructor<dyn DiscoveryProvider>>,
}

type Constructor<T> = Arc<dyn Fn() -> Box<T> + Send + Sync>;

impl Attributes for NoAttributes {
    fn protocol(&self) -> &'static str {
        self.name
    }

    fn purpose(&self) -> &'static str {
        ""
    }

    fn list(&self) -> &'static [AttrInfo] {
        &[]
    }

    fn show(&self, _name: &str) -> Option<String> {
        None
    }

    fn set(&mut self, name: &str, _value: &str) -> Result<(), AttrError> {
        Err(AttrError::Unknown { name: name.into(), nearest: None })
    }
}

impl ProtocolFactory for NoAttributes {
    fn build(&self) -> Box<dyn Protocol> {
        (self.build)()
    }

    fn provider(&self) -> Option<Box<dyn DiscoveryProvider>> {
        self.provider.as_ref().map(|open| open())
    }
}
