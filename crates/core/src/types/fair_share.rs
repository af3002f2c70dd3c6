//! Divides a link among queues by bytes, with start-time fair queueing (Goyal, Vin and Cheng, 1996).

/// The service that each of `N` queues has received, in a virtual time that counts bytes.
///
/// The queue with the lowest [start](FairShare::start) sends next. Busy queues thus get equal shares.
/// A queue that has been idle goes first, but has saved up nothing.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FairShare<const N: usize> {
    /// The start of the packet that was sent last.
    clock: u64,
    /// The end of each queue's last packet.
    finish: [u64; N],
}

impl<const N: usize> Default for FairShare<N> {
    fn default() -> Self {
        Self { clock: 0, finish: [0; N] }
    }
}

impl<const N: usize> FairShare<N> {
    /// Returns the virtual time at which the next packet of `queue` is due.
    pub(crate) fn start(&self, queue: usize) -> u64 {
        self.clock.max(self.finish[queue])
    }

    /// Records that `queue` sends a packet of `bytes` bytes.
    pub(crate) fn charge(&mut self, queue: usize, bytes: usize) {
        self.clock = self.start(queue);
        self.finish[queue] = self.clock + bytes as u64;
    }
}
