//! Reading the round-trip-time matrix.
//!
//! The CSV has a header row of region names; the first column of each row is
//! the row's region. A cell is the round-trip time, in milliseconds, seen from
//! the row's region to the column's region. Lines that start with `#` are
//! comments. An empty cell (or `-`) is filled from its mirror cell, so a
//! triangular matrix is enough.

use std::collections::HashSet;
use std::io::Read;
use std::path::Path;

use anyhow::{Context, Result, bail};

/// A square matrix of one-way delays between named regions.
#[derive(Debug, Clone, PartialEq)]
pub struct Matrix {
    /// Region names, in order.
    pub regions: Vec<String>,
    /// Round-trip time in milliseconds, `rtt_ms[from][to]`.
    pub rtt_ms: Vec<Vec<f64>>,
}

impl Matrix {
    pub fn load(path: &Path) -> Result<Self> {
        let f = std::fs::File::open(path).with_context(|| format!("cannot open the matrix {}", path.display()))?;
        Self::parse(f).with_context(|| format!("in the matrix {}", path.display()))
    }

    pub fn parse(input: impl Read) -> Result<Self> {
        let mut rd = csv::ReaderBuilder::new().comment(Some(b'#')).trim(csv::Trim::All).from_reader(input);
        let regions: Vec<String> = rd.headers()?.iter().skip(1).map(str::to_string).collect();
        if regions.is_empty() {
            bail!("no region in the header row");
        }
        let mut seen = HashSet::new();
        for r in &regions {
            check_region_name(r)?;
            if !seen.insert(r.as_str()) {
                bail!("region {r} is named twice");
            }
        }
        let n = regions.len();
        let mut cells: Vec<Vec<Option<f64>>> = vec![vec![None; n]; n];
        let mut filled = vec![false; n];
        for rec in rd.records() {
            let rec = rec?;
            let name = rec.get(0).unwrap_or_default();
            let Some(i) = regions.iter().position(|r| r == name) else {
                bail!("row {name} is no region of the header row");
            };
            if std::mem::replace(&mut filled[i], true) {
                bail!("region {name} has two rows");
            }
            for (j, cell) in cells[i].iter_mut().enumerate() {
                let text = rec.get(j + 1).unwrap_or_default();
                if text.is_empty() || text == "-" {
                    continue;
                }
                let v: f64 =
                    text.parse().with_context(|| format!("cell {name} to {} is no number: {text}", regions[j]))?;
                if !v.is_finite() || v < 0.0 {
                    bail!("cell {name} to {} must not be negative: {text}", regions[j]);
                }
                *cell = Some(v);
            }
        }
        let mut rtt_ms = vec![vec![0.0; n]; n];
        for i in 0..n {
            for j in 0..n {
                if i == j {
                    continue;
                }
                rtt_ms[i][j] = match cells[i][j].or(cells[j][i]) {
                    Some(v) => v,
                    None => bail!("no value between {} and {}", regions[i], regions[j]),
                };
            }
        }
        Ok(Self { regions, rtt_ms })
    }

    /// Keeps the named regions, in the order given.
    pub fn select(&self, names: &[String]) -> Result<Self> {
        let mut idx = Vec::with_capacity(names.len());
        for n in names {
            match self.regions.iter().position(|r| r == n) {
                Some(i) if idx.contains(&i) => bail!("region {n} is asked for twice"),
                Some(i) => idx.push(i),
                None => bail!("region {n} is not in the matrix, which has: {}", self.regions.join(", ")),
            }
        }
        Ok(Self {
            regions: idx.iter().map(|&i| self.regions[i].clone()).collect(),
            rtt_ms: idx.iter().map(|&i| idx.iter().map(|&j| self.rtt_ms[i][j]).collect()).collect(),
        })
    }
}

/// Region names become parts of namespace names, so they are kept plain.
fn check_region_name(name: &str) -> Result<()> {
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    if name.is_empty() || name.len() > 64 || !name.chars().all(plain) || name.starts_with(['.', '-']) {
        bail!("bad region name {name:?}: use letters, digits, '-', '_' and '.'");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn triangular_matrix_is_mirrored() {
        let m = Matrix::parse("region,a,b,c\na,0,10,20\nb,,0,30\nc,-,-,0\n".as_bytes()).unwrap();
        assert_eq!(m.rtt_ms[1][0], 10.0);
        assert_eq!(m.rtt_ms[2][1], 30.0);
        assert_eq!(m.rtt_ms[0][0], 0.0);
    }

    #[test]
    fn asymmetric_values_are_kept_and_selection_reorders() {
        let m = Matrix::parse("r,a,b,c\na,0,10,20\nb,12,0,30\nc,20,30,0\n".as_bytes()).unwrap();
        let s = m.select(&["c".into(), "b".into(), "a".into()]).unwrap();
        assert_eq!(s.regions, ["c", "b", "a"]);
        assert_eq!(s.rtt_ms[1][2], 12.0);
        assert_eq!(s.rtt_ms[2][1], 10.0);
        assert!(m.select(&["nowhere".into()]).is_err());
        assert!(m.select(&["a".into(), "a".into()]).is_err());
    }

    #[test]
    fn bad_input_is_refused() {
        for bad in [
            "r\n",
            "r,a,a\na,0,1\n",
            "r,a,b\na,0,-1\nb,1,0\n",
            "r,a,b\na,0,x\nb,1,0\n",
            "r,a,b\na,0\nz,1,0\n",
            "r,a,../b\na,0,1\n",
            "r,a,b\n",
        ] {
            assert!(Matrix::parse(bad.as_bytes()).is_err(), "{bad:?}");
        }
    }
}
