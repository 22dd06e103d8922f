//! Dates in headers, as Unix seconds: the three forms of RFC 9110, their common variants, and the basic ISO 8601 form of SigV4.

use time::{Date, Month, OffsetDateTime, Time};

const MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
const WEEKDAYS: [&str; 7] = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];

/// The current time, in Unix seconds.
pub fn now_secs() -> i64 {
    OffsetDateTime::now_utc().unix_timestamp()
}

/// Reads `Sun, 06 Nov 1994 08:49:37 GMT`, `Sunday, 06-Nov-94 08:49:37 GMT` and `Sun Nov  6 08:49:37 1994`. The day may have one
/// digit, and the zone may be `UTC` or an offset such as `+0000`.
pub fn parse_http(text: &str) -> Option<i64> {
    let mut words: Vec<&str> = text.split([' ', ',']).filter(|word| !word.is_empty()).take(8).collect();
    if words.first()?.get(..3).is_some_and(|start| position(&WEEKDAYS, start).is_some()) {
        words.remove(0);
    }
    let (day, month, year, clock, zone) = match *words.as_slice() {
        [day, month, year, clock, zone] => (day, month, year, clock, zone),
        [month, day, clock, year] => (day, month, year, clock, "GMT"),
        [date, clock, zone] => {
            let [day, month, year] = split(date, '-')?;
            (day, month, year, clock, zone)
        }
        _ => return None,
    };
    let year = match (year.len(), number::<i32>(year)?) {
        (4, year) => year,
        // RFC 9110: a two-digit year is never more than 50 years ahead.
        (2, year) if 2000 + year > OffsetDateTime::now_utc().year() + 50 => 1900 + year,
        (2, year) => 2000 + year,
        _ => return None,
    };
    let month = u8::try_from(position(&MONTHS, month)? + 1).ok()?;
    Some(seconds(year, month, day, split(clock, ':')?)? - offset_secs(zone)?)
}

/// Reads `19941106T084937Z`.
pub fn parse_basic(text: &str) -> Option<i64> {
    let (date, clock) = text.strip_suffix('Z')?.split_once('T')?;
    if date.len() != 8 || clock.len() != 6 {
        return None;
    }
    let clock = [clock.get(..2)?, clock.get(2..4)?, clock.get(4..)?];
    seconds(number(date.get(..4)?)?, number(date.get(4..6)?)?, date.get(6..)?, clock)
}

/// Reads RFC 3339, as policies write times: `1994-11-06T08:49:37Z`.
pub fn parse_iso(text: &str) -> Option<i64> {
    let timestamp = s3s::dto::Timestamp::parse(s3s::dto::TimestampFormat::DateTime, text).ok();
    // The parser also takes a space for the `T`; AWS does not.
    timestamp.filter(|_| !text.contains(' ')).map(|at| OffsetDateTime::from(at).unix_timestamp())
}

/// Writes the preferred form of RFC 9110.
pub(crate) fn format_http(secs: i64) -> String {
    String::from_utf8_lossy(&http_bytes(secs)).into_owned()
}

/// Writes the preferred form of RFC 9110, without an allocation.
pub fn http_bytes(secs: i64) -> [u8; 29] {
    let at = moment(secs);
    let (year, month, day) = at.to_calendar_date();
    let mut text = *b"Www, DD Mmm YYYY hh:mm:ss GMT";
    text[..3].copy_from_slice(WEEKDAYS[usize::from(at.weekday().number_days_from_monday())].as_bytes());
    write_digits(&mut text[5..7], day.into());
    text[8..11].copy_from_slice(MONTHS[usize::from(u8::from(month)) - 1].as_bytes());
    write_digits(&mut text[12..16], year.unsigned_abs());
    write_time(&mut text[17..25], at);
    text
}

/// The inverse of [`parse_basic`].
pub fn format_basic(secs: i64) -> String {
    let at = moment(secs);
    let (hour, minute, second) = at.to_hms();
    format!("{:04}{:02}{:02}T{hour:02}{minute:02}{second:02}Z", at.year(), u8::from(at.month()), at.day())
}

/// The current time, in Unix milliseconds.
pub fn now_ms() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// `YYYY-MM-DDTHH:MM:SS.mmmZ`.
pub fn format_iso(ms: u64) -> String {
    String::from_utf8_lossy(&iso_bytes(ms)).into_owned()
}

/// [`format_iso`] without an allocation.
pub fn iso_bytes(ms: u64) -> [u8; 24] {
    let at = moment(i64::try_from(ms / 1000).unwrap_or(i64::MAX));
    let (year, month, day) = at.to_calendar_date();
    let mut text = *b"YYYY-MM-DDThh:mm:ss.mmmZ";
    write_digits(&mut text[..4], year.unsigned_abs());
    write_digits(&mut text[5..7], u8::from(month).into());
    write_digits(&mut text[8..10], day.into());
    write_time(&mut text[11..19], at);
    write_digits(&mut text[20..23], (ms % 1000) as u32);
    text
}

/// Fills in the digits of `hh:mm:ss`.
fn write_time(text: &mut [u8], at: OffsetDateTime) {
    for (field, value) in text.chunks_mut(3).zip(<[u8; 3]>::from(at.to_hms())) {
        write_digits(&mut field[..2], value.into());
    }
}

/// Writes `value` with leading zeros.
fn write_digits(digits: &mut [u8], mut value: u32) {
    for digit in digits.iter_mut().rev() {
        *digit = b'0' + (value % 10) as u8;
        value /= 10;
    }
}

fn moment(secs: i64) -> OffsetDateTime {
    OffsetDateTime::from_unix_timestamp(secs.clamp(0, 253_402_300_799)).unwrap_or(OffsetDateTime::UNIX_EPOCH)
}

fn seconds(year: i32, month: u8, day: &str, [hour, minute, second]: [&str; 3]) -> Option<i64> {
    let date = Date::from_calendar_date(year, Month::try_from(month).ok()?, number(day)?).ok()?;
    let time = Time::from_hms(number(hour)?, number(minute)?, number(second)?).ok()?;
    Some(date.with_time(time).assume_utc().unix_timestamp())
}

fn offset_secs(zone: &str) -> Option<i64> {
    if position(&["GMT", "UTC", "UT", "Z"], zone).is_some() {
        return Some(0);
    }
    let (sign, digits) =
        zone.strip_prefix('+').map(|digits| (1, digits)).or_else(|| Some((-1, zone.strip_prefix('-')?)))?;
    let offset = number::<i64>(digits).filter(|_| digits.len() == 4)?;
    Some(sign * (offset / 100 * 3600 + offset % 100 * 60))
}

fn number<T: core::str::FromStr>(digits: &str) -> Option<T> {
    digits.parse().ok().filter(|_| digits.bytes().all(|digit| digit.is_ascii_digit()))
}

fn position(names: &[&str], name: &str) -> Option<usize> {
    names.iter().position(|known| known.eq_ignore_ascii_case(name))
}

fn split(text: &str, separator: char) -> Option<[&str; 3]> {
    text.splitn(4, separator).collect::<Vec<_>>().try_into().ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn every_http_date_form_is_read() {
        for text in [
            "Sun, 06 Nov 1994 08:49:37 GMT",
            "Sunday, 06-Nov-94 08:49:37 GMT",
            "Sun Nov  6 08:49:37 1994",
            "Sun, 6 Nov 1994 08:49:37 UTC",
            "Sun, 06 Nov 1994 10:19:37 +0130",
            "6 Nov 1994 07:49:37 -0100",
        ] {
            assert_eq!(parse_http(text), Some(784_111_777), "{text}");
        }
        for text in ["", "0", "yesterday", "Sun, 31 Nov 1994 08:49:37 GMT", "Sun, 06 Nov 1994 08:49 GMT", "üü, 1"] {
            assert_eq!(parse_http(text), None, "{text}");
        }
    }

    #[test]
    fn dates_are_written_with_leading_zeros() {
        assert_eq!(format_http(784_111_777), "Sun, 06 Nov 1994 08:49:37 GMT");
        assert_eq!(format_iso(784_111_777_045), "1994-11-06T08:49:37.045Z");
    }

    proptest! {
        #[test]
        fn what_is_written_is_read(secs in 0..253_402_300_800_i64) {
            prop_assert_eq!(parse_http(&format_http(secs)), Some(secs));
            prop_assert_eq!(parse_basic(&format_basic(secs)), Some(secs));
            prop_assert_eq!(parse_iso(&format_iso(secs.unsigned_abs() * 1000 + 7)), Some(secs));
        }
    }
}
