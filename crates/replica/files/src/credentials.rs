//! Cloud credentials in every form in which AWS tools save or print them: INI profiles, the variables of a shell, JSON, and
//! the CSV file of the AWS console.

use serde_json::Value;

/// What precedes an assignment in a POSIX shell, in `cmd.exe` and in PowerShell.
const SHELL_PREFIXES: [&str; 3] = ["export ", "set ", "$env:"];
/// The names in JSON and CSV, in lower case and without spaces, and the settings that they stand for.
const FIELDS: [(&str, &str); 3] =
    [("accesskeyid", ACCESS_KEY), ("secretaccesskey", SECRET_KEY), ("sessiontoken", SESSION_TOKEN)];

/// The name of the access key ID.
pub const ACCESS_KEY: &str = "aws_access_key_id";
/// The name of the secret.
pub const SECRET_KEY: &str = "aws_secret_access_key";
/// The name of the token of temporary credentials.
pub const SESSION_TOKEN: &str = "aws_session_token";

/// A parsed file. It holds secrets, so it has no `Debug`.
#[derive(Default)]
pub struct CredentialsFile {
    profiles: Vec<Profile>,
}

/// One section. Settings outside any section belong to `default`.
pub struct Profile {
    /// The text between the brackets.
    pub name: String,
    settings: Vec<Setting>,
}

struct Setting {
    name: String,
    value: String,
    literal: String,
}

/// Why a text is no credentials file. No message quotes the text.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Malformed {
    /// The line with this number cannot be parsed.
    #[error("line {0} is neither [SECTION] nor NAME=value")]
    Line(usize),
    /// The text begins like JSON or like the console's CSV file.
    #[error("it is JSON or CSV, but does not hold exactly one AWS access key with its secret")]
    NoKey,
}

impl CredentialsFile {
    /// Parses a text that [`read_text`](crate::read_text) has returned.
    pub fn parse(text: &str) -> Result<Self, Malformed> {
        let text = text.trim_start_matches('\u{feff}');
        let fields = match text.trim_start().lines().next() {
            Some(first) if first.starts_with('{') => json_fields(text),
            Some(first)
                if !first.starts_with(['#', ';']) && cells(first).any(|cell| field(cell) == Some(ACCESS_KEY)) =>
            {
                csv_fields(text)
            }
            _ => return Self::of_lines(text),
        };
        let mut profile = Profile { name: "default".to_owned(), settings: Vec::new() };
        for (name, value) in fields.unwrap_or_default() {
            profile.settings.extend(field(&name).map(|name| Setting::new(name, &value)));
        }
        profile.get(ACCESS_KEY).and(profile.get(SECRET_KEY)).ok_or(Malformed::NoKey)?;
        Ok(Self { profiles: vec![profile] })
    }

    /// All sections, in the order of the file.
    #[must_use]
    pub fn profiles(&self) -> &[Profile] {
        &self.profiles
    }

    /// The section `[NAME]` or `[profile NAME]`. Without a name, `default` or else the only one.
    #[must_use]
    pub fn profile(&self, name: Option<&str>) -> Option<&Profile> {
        let only = self.profiles.first().filter(|_| name.is_none() && self.profiles.len() == 1);
        let name = name.unwrap_or("default");
        self.section(name).or_else(|| self.section(&format!("profile {name}"))).or(only)
    }

    /// The section with exactly this header.
    #[must_use]
    pub fn section(&self, header: &str) -> Option<&Profile> {
        self.profiles.iter().find(|profile| profile.name == header)
    }

    fn of_lines(text: &str) -> Result<Self, Malformed> {
        // The open section, and the indentation of its last setting.
        let (mut file, mut section, mut last_indent) = (Self::default(), None, None);
        for (number, whole) in (1..).zip(text.lines()) {
            let (line, indent) = (whole.trim(), whole.chars().take_while(|found| found.is_whitespace()).count());
            if line.is_empty() || line.starts_with(['#', ';']) {
                continue;
            }
            if let Some(rest) = line.strip_prefix('[') {
                let (header, _) = rest.split_once(']').ok_or(Malformed::Line(number))?;
                (section, last_indent) = (Some(header.split_whitespace().collect::<Vec<_>>().join(" ")), None);
                file.settings_of(section.as_deref());
                continue;
            }
            let (settings, assigned) = (file.settings_of(section.as_deref()), assignments(line, section.is_some()));
            match settings.last_mut().filter(|_| section.is_some() && last_indent.is_some_and(|last| indent > last)) {
                // The indented lines below `s3 =` belong to that setting, and not to the profile.
                Some(last) if assigned.is_empty() || last.value.is_empty() || last.value.starts_with('\n') => {
                    last.value.extend(["\n", value_of(line)]);
                }
                _ if assigned.is_empty() => return Err(Malformed::Line(number)),
                _ => {
                    settings.extend(assigned);
                    last_indent = Some(indent);
                }
            }
        }
        Ok(file)
    }

    fn settings_of(&mut self, section: Option<&str>) -> &mut Vec<Setting> {
        let name = section.unwrap_or("default");
        let at = self.profiles.iter().position(|profile| profile.name == name).unwrap_or_else(|| {
            self.profiles.push(Profile { name: name.to_owned(), settings: Vec::new() });
            self.profiles.len() - 1
        });
        &mut self.profiles[at].settings
    }
}

impl Profile {
    /// The last value of a setting, unless it is empty. Names are in lower case.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.last(name).map(|setting| setting.value.trim_matches('\n')).filter(|value| !value.is_empty())
    }

    /// The same with its quotes and its comment, for a file that a program has written.
    #[must_use]
    pub fn literal(&self, name: &str) -> Option<&str> {
        self.last(name).map(|setting| setting.literal.as_str())
    }

    /// All names and values, in the order of the file.
    pub fn settings(&self) -> impl Iterator<Item = (&str, &str)> {
        self.settings.iter().map(|setting| (setting.name.as_str(), setting.value.trim_matches('\n')))
    }

    fn last(&self, name: &str) -> Option<&Setting> {
        self.settings.iter().rfind(|setting| setting.name == name)
    }
}

impl Setting {
    fn new(name: &str, text: &str) -> Self {
        let name = name.trim().to_ascii_lowercase();
        // Older tools write the token under this name.
        let name = if name == "aws_security_token" { SESSION_TOKEN.to_owned() } else { name };
        Self { name, value: value_of(text).to_owned(), literal: text.trim().to_owned() }
    }
}

/// The settings on a line; none if it is malformed.
fn assignments(line: &str, is_in_section: bool) -> Vec<Setting> {
    let has = |prefix: &&str| line.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix));
    let command = SHELL_PREFIXES.into_iter().find(has).map(|prefix| &line[prefix.len()..]);
    // One `export` can set several variables.
    let words = command.into_iter().flat_map(str::split_whitespace).take_while(|word| !word.starts_with('#'));
    let is_name = |name: &str| name.starts_with("AWS_");
    let several: Option<Vec<_>> = words.map(|word| word.split_once('=').filter(|(name, _)| is_name(name))).collect();
    let delimiters: &[char] = if is_in_section { &['=', ':'] } else { &['='] };
    let pairs = several.filter(|pairs| pairs.len() > 1);
    let pairs = pairs.unwrap_or_else(|| Vec::from_iter(command.unwrap_or(line).split_once(delimiters)));
    pairs.into_iter().map(|(name, text)| Setting::new(name, text)).collect()
}

/// A value without quotes and without a comment. A comment begins at `#` or `;` after white space, since a secret may contain both.
fn value_of(text: &str) -> &str {
    let comments = text.match_indices(['#', ';']).map(|(at, _)| &text[..at]);
    let mut values = comments.filter(|before| before.ends_with(char::is_whitespace)).chain([text]).map(str::trim);
    let quoted = values.clone().find_map(unquoted);
    quoted.or_else(|| values.next()).unwrap_or_default()
}

fn unquoted(text: &str) -> Option<&str> {
    let quotes = [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’')];
    quotes.into_iter().find_map(|(open, close)| text.strip_prefix(open)?.strip_suffix(close))
}

fn field(name: &str) -> Option<&'static str> {
    let name = name.replace(' ', "").to_ascii_lowercase();
    FIELDS.into_iter().find(|(known, _)| *known == name).map(|(_, setting)| setting)
}

/// The output of `aws configure export-credentials`, of `aws sts` and of `aws iam create-access-key`.
fn json_fields(text: &str) -> Option<Vec<(String, String)>> {
    let document: Value = serde_json::from_str(text).ok()?;
    let key = document.get("Credentials").or_else(|| document.get("AccessKey")).unwrap_or(&document);
    Some(key.as_object()?.iter().filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned()))).collect())
}

fn csv_fields(text: &str) -> Option<Vec<(String, String)>> {
    let rows: Vec<_> = text.lines().filter(|line| cells(line).any(|cell| !cell.is_empty())).collect();
    let [header, row] = rows[..] else { return None };
    // A password with a comma would shift the columns.
    (cells(header).count() == cells(row).count())
        .then(|| cells(header).map(str::to_owned).zip(cells(row).map(str::to_owned)).collect())
}

/// A spreadsheet may have saved the file with another separator. Keys that AWS issues contain none of them.
fn cells(line: &str) -> impl Iterator<Item = &str> {
    line.split([',', ';', '\t']).map(str::trim).map(|cell| unquoted(cell).unwrap_or(cell))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn every_form_gives_the_same_key() {
        for text in [
            "[default]\naws_access_key_id = id # of the backups\naws_secret_access_key = s/+= ; new\n",
            "  [profile  work] ; pasted\n  AWS_ACCESS_KEY_ID: id\n    aws_secret_access_key=\"s/+=\"\n",
            "export AWS_ACCESS_KEY_ID=id\nexport AWS_SECRET_ACCESS_KEY='s/+='\n",
            "export AWS_ACCESS_KEY_ID=\"id\" AWS_SECRET_ACCESS_KEY=s/+= AWS_REGION=us-east-1 # demo\n",
            "$Env:AWS_ACCESS_KEY_ID=\"id\"\n$Env:AWS_SECRET_ACCESS_KEY=“s/+=”\n",
            "SET AWS_ACCESS_KEY_ID=id\nset AWS_SECRET_ACCESS_KEY=s/+=\n",
            r#"{"Version": 1, "AccessKeyId": "id", "SecretAccessKey": "s/+="}"#,
            r#"{"Credentials": {"AccessKeyId": "id", "SecretAccessKey": "s\/+="}}"#,
            "\u{feff}Access key ID,Secret access key\r\nid,s/+=\r\n",
            "User name;\"Access key ID\";\"Secret access key\"\nbackup;\"id\";\"s/+=\"\n;;\n",
        ] {
            let file = CredentialsFile::parse(text).unwrap();
            let profile = file.profile(None).unwrap();
            assert_eq!([ACCESS_KEY, SECRET_KEY].map(|name| profile.get(name)), [Some("id"), Some("s/+=")], "{text}");
        }
    }

    #[test]
    fn a_comment_is_not_part_of_a_value() {
        for (text, value) in [
            ("id # of the backups", "id"),
            ("a#b;c", "a#b;c"),
            ("#a", "#a"),
            (" # none", ""),
            ("'a # b'", "a # b"),
            ("\"a # b\"\t# the \"new\" one", "a # b"),
        ] {
            assert_eq!(value_of(text), value, "{text}");
        }
    }

    #[test]
    fn nothing_is_guessed() {
        let parsed = |text| CredentialsFile::parse(text).map(|file| file.profile(None).is_some());
        assert_eq!(parsed("[a]\nregion = x\n[b]\nregion = y\n"), Ok(false));
        assert_eq!(parsed("[a]\naws_secret_access_key = wrapped by\nan editor\n"), Err(Malformed::Line(3)));
        assert_eq!(parsed("Access key ID,Secret access key\na,b\nc,d\n"), Err(Malformed::NoKey));
        assert_eq!(parsed(r#"{"type": "service_account"}"#), Err(Malformed::NoKey));
    }
}
