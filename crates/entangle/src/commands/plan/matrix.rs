//! Reads a matrix of round trips from a CSV file, as a spreadsheet or a script saves it.

use std::collections::{BTreeMap, BTreeSet};

use api::plan::RoundTrip;

use crate::cli::plan::parse_time_us;

/// What people write for a round trip that they have not measured.
const BLANKS: [&str; 10] = ["", "-", "–", "—", "?", "x", "na", "n/a", "#n/a", "nan"];

/// The first row and the first column name the regions. A pair that is given in both directions gets the mean.
pub(super) fn parse(file: &[u8]) -> Result<Vec<RoundTrip>, String> {
    let text = decode(file).trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n");
    let has_cells = |line: &str| {
        let line = line.trim_matches([' ', '\t', ',', ';', '"']);
        !line.is_empty() && !line.starts_with('#') && !line.starts_with("sep=")
    };
    let mut lines = (1..).zip(text.lines()).filter(|(_, line)| has_cells(line));
    let (_, header) = lines.next().ok_or("the file is empty")?;
    let separator = [',', ';', '\t'].into_iter().max_by_key(|one| cells(header, *one).len()).unwrap_or(',');
    let columns = cells(header, separator).split_off(1);
    if columns.iter().all(String::is_empty) {
        return Err("the first row must name the regions, as in `region,east,west`".to_owned());
    }
    let mut seen = BTreeSet::new();
    if let Some(name) = columns.iter().find(|name| !name.is_empty() && !seen.insert(*name)) {
        return Err(format!("the first row names {name} twice"));
    }

    let mut rows = BTreeSet::new();
    let mut pairs: BTreeMap<(String, String), u64> = BTreeMap::new();
    for (number, line) in lines {
        let mut row = cells(line, separator);
        let from = row.remove(0);
        if from.is_empty() || !rows.insert(from.clone()) {
            return Err(format!("line {number} must begin with a region that has no other row"));
        }
        for (at, cell) in row.iter().enumerate().filter(|(_, cell)| !BLANKS.contains(&cell.to_lowercase().as_str())) {
            let Some(to) = columns.get(at).filter(|name| !name.is_empty()) else {
                return Err(format!("line {number} has `{cell}` in a column that the first row does not name"));
            };
            let us = parse_time_us(&cell.replace(',', "."))
                .map_err(|reason| format!("line {number}, column {to}: {reason}"))?;
            let pair = if from <= *to { (from.clone(), to.clone()) } else { (to.clone(), from.clone()) };
            pairs.entry(pair).and_modify(|other| *other = u64::midpoint(*other, us)).or_insert(us);
        }
    }
    Ok(pairs.into_iter().map(|((from, to), us)| RoundTrip::new(&from, &to, us)).collect())
}

/// Excel's "Unicode text" and Windows PowerShell write UTF-16.
fn decode(file: &[u8]) -> String {
    let unit: fn([u8; 2]) -> u16 = match file {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ => return String::from_utf8_lossy(file).into_owned(),
    };
    let units: Vec<u16> = file.as_chunks::<2>().0.iter().copied().map(unit).collect();
    String::from_utf16_lossy(&units)
}

/// Returns at least one cell. A separator between quotes belongs to its cell.
fn cells(line: &str, separator: char) -> Vec<String> {
    let mut is_quoted = false;
    let ends_cell = |next: char| {
        is_quoted ^= next == '"';
        next == separator && !is_quoted
    };
    line.split(ends_cell).map(|cell| cell.trim().trim_matches('"').trim().to_owned()).collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn reads_what_spreadsheets_and_scripts_save() {
        let expected = Ok(vec![RoundTrip::new("a", "b", 12_500)]);
        for text in [
            "# measured in May\nregion,a,b\na,,12\nb,13,\n",
            "\u{feff}sep=;\r\n;a;b;\r\na;-;12,5;\r\n;;;\r\n",
            "\"from, to\",\"a\",\"b\"\r\"b\",\"12,5\",N/A",
            "\ta\tb\nb\t 12.5 ms\n\n",
        ] {
            assert_eq!(parse(text.as_bytes()), expected, "{text}");
            let wide: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
            assert_eq!(parse(&wide), expected, "{text}");
        }
    }

    #[test]
    fn an_error_names_its_place() {
        for (text, reason) in [
            ("\n", "empty"),
            ("a b\n", "must name the regions"),
            (",a,a\n", "a twice"),
            (",a,b\na,0,1\na,0,2", "line 3"),
            (",a,b\na,0,12,5", "line 2 has `5`"),
            (",a,b\n\na,0,-4", "line 3, column b"),
            (",a,b\na,0,inf", "line 2, column b"),
        ] {
            let error = parse(text.as_bytes()).unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
    }
}
