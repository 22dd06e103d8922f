//! What the tests of clusters share: node processes, and the disks and clocks that can be made to fail.

pub(crate) mod balancer;
pub(crate) mod clock;
pub(crate) mod disks;
pub(crate) mod node;
