//! Times on the command line and in output.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::exit::Failure;

/// The end of the year 9999 in Unix milliseconds, the last time that RFC 3339 can express.
const LAST_MS: u64 = 253_402_300_799_999;

// Years and months have the lengths with which `humantime` reads them: 365.25 and 30.44 days.
const YEAR: Unit = Unit { seconds: 31_557_600, name: "year", suffix: "y" };
const MONTH: Unit = Unit { seconds: 2_630_016, name: "month", suffix: "months" };
const DAY: Unit = Unit { seconds: 86_400, name: "day", suffix: "d" };
const HOUR: Unit = Unit { seconds: 3600, name: "hour", suffix: "h" };
const MINUTE: Unit = Unit { seconds: 60, name: "minute", suffix: "m" };
const SECOND: Unit = Unit { seconds: 1, name: "second", suffix: "s" };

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

/// `2027-01-31 09:00:00 UTC`. Flags accept it too.
pub(crate) fn format(ms: u64) -> String {
    timestamp(ms).replace('T', " ").replace('Z', " UTC")
}

/// RFC 3339 in UTC, to the second: one word, for the lines of a log and for JSON.
pub(crate) fn timestamp(ms: u64) -> String {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(ms.min(LAST_MS))).to_string()
}

/// The same to the millisecond, for a boundary that the user may pass to another command.
pub(crate) fn format_exact(ms: u64) -> String {
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(ms.min(LAST_MS))).to_string()
}

/// A measured time, rounded down to one unit: `45 s`, `10 min`, `3 h`, `11 days`, `2 years`.
pub(crate) fn span(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / MINUTE.seconds),
        7200..172_800 => format!("{} h", seconds / HOUR.seconds),
        _ if seconds < 2 * YEAR.seconds => format!("{} days", seconds / DAY.seconds),
        _ => format!("{} years", seconds / YEAR.seconds),
    }
}

/// How long a command has taken: like [`span`], but with tenths of a second while they matter.
pub(crate) fn elapsed(time: Duration) -> String {
    if time.as_secs() < 120 { format!("{:.1} s", time.as_secs_f64()) } else { span(time.as_secs()) }
}

/// `3 h ago`
pub(crate) fn ago(unix_ms: u64) -> String {
    format!("{} ago", span(now_ms().saturating_sub(unix_ms) / 1000))
}

/// A length that somebody has set, exactly: `7 days`, `1 hour 30 minutes`. Units are spelled out, so that a person who typed
/// `6m` for six months sees `6 minutes`.
pub(crate) fn period(seconds: u64) -> String {
    let word = |(count, unit): (u64, Unit)| format!("{count} {}{}", unit.name, if count == 1 { "" } else { "s" });
    parts(seconds).into_iter().map(word).collect::<Vec<_>>().join(" ")
}

/// The same as the value of a flag: `7d`, `1h30m`.
pub(crate) fn argument(seconds: u64) -> String {
    parts(seconds).into_iter().map(|(count, unit)| format!("{count}{}", unit.suffix)).collect()
}

#[derive(Clone, Copy)]
struct Unit {
    seconds: u64,
    name: &'static str,
    suffix: &'static str,
}

/// Splits a length into as few units as possible. So 400 days stay days, and do not become a year, a month and some hours.
fn parts(seconds: u64) -> Vec<(u64, Unit)> {
    let split = |largest: &[Unit]| {
        let (mut rest, mut parts) = (seconds, Vec::new());
        for unit in largest.iter().chain(&[DAY, HOUR, MINUTE, SECOND]) {
            parts.extend((rest >= unit.seconds).then_some((rest / unit.seconds, *unit)));
            rest %= unit.seconds;
        }
        parts
    };
    let splits = [split(&[YEAR, MONTH]), split(&[MONTH]), split(&[])];
    let shortest = splits.into_iter().filter(|parts| !parts.is_empty()).min_by_key(Vec::len);
    shortest.unwrap_or_else(|| vec![(0, SECOND)])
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
    let text = text.strip_suffix(" UTC").unwrap_or(text);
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
            assert_eq!(format(future("expires", text).unwrap()), "2027-01-31 00:00:00 UTC", "{text}");
        }
        assert_eq!(future("expires", &format(1_800_000_001_000)).unwrap(), 1_800_000_001_000);
        assert!(past("since", "1h").unwrap() < now_ms() && future("expires", "1h").unwrap() > now_ms());
        for text in ["", "soon", "2027-13-01", "ééééééé"] {
            assert!(future("expires", text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_length_is_shown_as_it_was_written() {
        for (written, words) in [
            ("0s", "0 seconds"),
            ("6m", "6 minutes"),
            ("1h30m", "1 hour 30 minutes"),
            ("400d", "400 days"),
            ("6months", "6 months"),
            ("84months", "84 months"),
            ("1y", "1 year"),
            ("4y", "4 years"),
            ("1y6months", "1 year 6 months"),
        ] {
            let seconds = humantime::parse_duration(written).unwrap().as_secs();
            assert_eq!([argument(seconds), period(seconds)], [written, words]);
        }
        assert_eq!([10, 600, 10_000, 1_000_000, 70_000_000].map(span), ["10 s", "10 min", "2 h", "11 days", "2 years"]);
    }
}
