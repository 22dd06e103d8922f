//! Points between the steps of sealing at which a test can end the process. They need the feature `faults`.

/// The function that is called with the name of each point.
#[cfg(feature = "faults")]
pub static AT_POINT: std::sync::OnceLock<fn(&'static str)> = std::sync::OnceLock::new();

#[cfg(feature = "faults")]
pub(crate) fn pass(point: &'static str) {
    if let Some(at_point) = AT_POINT.get() {
        at_point(point);
    }
}

#[cfg(not(feature = "faults"))]
pub(crate) const fn pass(_: &str) {}
