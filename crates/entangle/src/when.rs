//! Times on the command line and in output.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::exit::Failure;

/// The end of the year 9999 in Unix milliseconds, the last time that RFC 3339 can express.
const LAST_MS: u64 = 253_402_300_799_999;

pub(crate) fn now_ms() -> u64 {
    unix_ms(SystemTime::now())
}

/// A time, or a duration from now, in Unix milliseconds.
pub(crate) fn future(flag: &str, text: &str) -> Result<u64, Failure> {
    parse(flag, text, u64::saturating_add)
}

/// A time, or a duration before now, in Unix milliseconds.
pub(crate) fn past(flag: &str, text: &str) -> Result<u64, Failure> {
    parse(flag, text, u64::saturating_sub)
}

/// RFC 3339 in UTC, to the second.
pub(crate) fn format(ms: u64) -> String {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(ms.min(LAST_MS))).to_string()
}

/// The same to the millisecond, for a boundary that the user may pass to another command.
pub(crate) fn format_exact(ms: u64) -> String {
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(ms.min(LAST_MS))).to_string()
}

fn parse(flag: &str, text: &str, from_now: fn(u64, u64) -> u64) -> Result<u64, Failure> {
    let relative = || humantime::parse_duration(text).ok().map(|span| from_now(now_ms(), millis(span)));
    absolute(text).or_else(relative).ok_or_else(|| {
        Failure::usage(format!(
            "--{flag}: {text:?} is not a time; write it like 12h, 30d, 2027-01-31 or 2027-01-31T09:00:00Z"
        ))
    })
}

/// A date alone is its midnight, and a time without an offset is in UTC.
fn absolute(text: &str) -> Option<u64> {
    let utc = |text: &str| humantime::parse_rfc3339_weak(text).ok().map(unix_ms);
    let with_offset = || {
        let (time, offset) = text.split_at_checked(text.len().checked_sub("+00:00".len())?)?;
        let (hours, minutes) = offset.get(1..)?.split_once(':')?;
        let offset_ms = (u64::from(hours.parse::<u8>().ok()?) * 60 + u64::from(minutes.parse::<u8>().ok()?)) * 60_000;
        match offset.as_bytes().first()? {
            b'+' => utc(time)?.checked_sub(offset_ms),
            b'-' => utc(time)?.checked_add(offset_ms),
            _ => None,
        }
    };
    with_offset().or_else(|| utc(text)).or_else(|| utc(&format!("{text}T00:00:00Z")))
}

fn unix_ms(time: SystemTime) -> u64 {
    millis(time.duration_since(UNIX_EPOCH).unwrap_or_default())
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn times_are_dates_times_or_durations() {
        for text in ["2027-01-31", "2027-01-31T00:00:00Z", "2027-01-31T09:00:00+09:00", "2027-01-30T18:30:00-05:30"] {
            assert_eq!(format(future("expires", text).unwrap()), "2027-01-31T00:00:00Z", "{text}");
        }
        assert!(past("since", "1h").unwrap() < now_ms() && future("expires", "1h").unwrap() > now_ms());
        for text in ["", "soon", "2027-13-01", "ééééééé"] {
            assert!(future("expires", text).is_err(), "{text}");
        }
    }
}
