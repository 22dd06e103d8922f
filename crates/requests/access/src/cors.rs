//! The CORS rules of a bucket. They decide whether a browser lets a page read a response. They never grant access.

use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, VARY,
};
use http::{HeaderMap, HeaderName, HeaderValue};
use s3s::dto::{CORSConfiguration, CORSRule};

/// The request headers that a response depends on.
const VARIES: &str = "Origin, Access-Control-Request-Headers, Access-Control-Request-Method";
/// Rules of one bucket (AWS).
const RULES_MAX: usize = 100;
/// Bytes of the name of a rule (AWS).
const ID_LEN_MAX: usize = 255;
/// The methods that a rule can allow (AWS).
const METHODS: [&str; 5] = ["GET", "PUT", "HEAD", "POST", "DELETE"];
/// Seconds for which a browser may cache a preflight that the server's default allowed.
const DEFAULT_MAX_AGE_SECS: i32 = 600;

/// The CORS configuration of a bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cors {
    rules: Vec<Rule>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Rule {
    origins: Vec<Wild>,
    methods: Vec<String>,
    /// In lower case.
    headers: Vec<Wild>,
    exposed: Vec<String>,
    max_age_secs: Option<i32>,
}

/// A text with at most one `*`; no other character is special.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Wild {
    Text(String),
    Around(String, String),
}

impl Wild {
    fn read(text: &str) -> Option<Self> {
        match text.split_once('*') {
            None => Some(Self::Text(text.to_owned())),
            Some((_, end)) if end.contains('*') => None,
            Some((start, end)) => Some(Self::Around(start.to_owned(), end.to_owned())),
        }
    }

    fn matches(&self, text: &str) -> bool {
        match self {
            Self::Text(own) => own == text,
            Self::Around(start, end) => {
                text.strip_prefix(start.as_str()).is_some_and(|rest| rest.ends_with(end.as_str()))
            }
        }
    }

    /// `*`
    fn is_any(&self) -> bool {
        matches!(self, Self::Around(start, end) if start.is_empty() && end.is_empty())
    }
}

impl Cors {
    /// Reads a configuration, or says what is wrong with it, in the words of AWS.
    pub fn read(configuration: &CORSConfiguration) -> Result<Self, String> {
        let rules = &configuration.cors_rules;
        if !(1..=RULES_MAX).contains(&rules.len()) {
            return Err(format!("The number of CORS rules should be between 1 and {RULES_MAX}."));
        }
        Ok(Self { rules: rules.iter().map(rule).collect::<Result<_, _>>()? })
    }

    /// The server's default: one rule that allows these origins every method and header. An origin with several `*` is left out.
    pub fn of_origins(origins: &[String]) -> Self {
        let rule = Rule {
            origins: origins.iter().filter_map(|origin| Wild::read(origin)).collect(),
            methods: METHODS.map(str::to_owned).to_vec(),
            headers: vec![Wild::Around(String::new(), String::new())],
            exposed: Vec::new(),
            max_age_secs: Some(DEFAULT_MAX_AGE_SECS),
        };
        Self { rules: vec![rule] }
    }

    /// The CORS headers for a response to `origin`; `None` if no rule matches.
    pub fn response_headers(&self, origin: &str, method: &str) -> Option<HeaderMap> {
        self.rules.iter().find_map(|rule| rule.allow(origin, method))
    }

    /// The headers for a preflight response; `None` if no rule allows the request. `headers` are the names that the page wants to send.
    pub fn preflight(&self, origin: &str, method: &str, headers: &[String]) -> Option<HeaderMap> {
        let takes = |rule: &Rule| headers.iter().all(|name| rule.headers.iter().any(|allowed| allowed.matches(name)));
        let mut response = self.rules.iter().filter(|rule| takes(rule)).find_map(|rule| rule.allow(origin, method))?;
        if !headers.is_empty() {
            insert(&mut response, ACCESS_CONTROL_ALLOW_HEADERS, &headers.join(", "));
        }
        Some(response)
    }
}

/// Tells caches that the response depends on the origin.
pub fn vary(headers: &mut HeaderMap) {
    headers.append(VARY, HeaderValue::from_static(VARIES));
}

impl Rule {
    fn allow(&self, origin: &str, method: &str) -> Option<HeaderMap> {
        let matched = self.origins.iter().find(|allowed| allowed.matches(origin))?;
        self.methods.iter().find(|allowed| *allowed == method)?;
        let mut response = HeaderMap::new();
        if matched.is_any() {
            insert(&mut response, ACCESS_CONTROL_ALLOW_ORIGIN, "*");
        } else {
            insert(&mut response, ACCESS_CONTROL_ALLOW_ORIGIN, origin);
            insert(&mut response, ACCESS_CONTROL_ALLOW_CREDENTIALS, "true");
        }
        insert(&mut response, ACCESS_CONTROL_ALLOW_METHODS, &self.methods.join(", "));
        if !self.exposed.is_empty() {
            insert(&mut response, ACCESS_CONTROL_EXPOSE_HEADERS, &self.exposed.join(", "));
        }
        if let Some(secs) = self.max_age_secs {
            insert(&mut response, ACCESS_CONTROL_MAX_AGE, &secs.to_string());
        }
        Some(response)
    }
}

fn insert(headers: &mut HeaderMap, name: HeaderName, value: &str) {
    if let Ok(value) = HeaderValue::from_str(value) {
        headers.insert(name, value);
    }
}

fn rule(rule: &CORSRule) -> Result<Rule, String> {
    if rule.id.as_ref().is_some_and(|id| id.len() > ID_LEN_MAX) {
        return Err(format!("The ID of a CORS rule has at most {ID_LEN_MAX} characters."));
    }
    if rule.allowed_methods.is_empty() || rule.allowed_origins.is_empty() {
        return Err("A CORS rule needs an AllowedOrigin and an AllowedMethod.".to_owned());
    }
    if let Some(method) = rule.allowed_methods.iter().find(|method| !METHODS.contains(&method.as_str())) {
        return Err(format!("Found unsupported HTTP method in CORS config. Unsupported method is {method}"));
    }
    if rule.max_age_seconds.is_some_and(|secs| secs < 0) {
        return Err("MaxAgeSeconds is negative.".to_owned());
    }
    let wild = |what: &str, text: &str| {
        Wild::read(text).ok_or_else(|| format!("{what} \"{text}\" can not have more than one wildcard."))
    };
    let exposed = rule.expose_headers.clone().unwrap_or_default();
    if let Some(name) = exposed.iter().find(|name| name.contains('*')) {
        return Err(format!(
            "ExposeHeader \"{name}\" contains wildcard. We currently do not support wildcard for ExposeHeader."
        ));
    }
    if let Some(name) = exposed.iter().find(|name| HeaderName::from_bytes(name.as_bytes()).is_err()) {
        return Err(format!("ExposeHeader \"{name}\" is not a valid header name."));
    }
    let headers = rule.allowed_headers.iter().flatten();
    Ok(Rule {
        origins: rule.allowed_origins.iter().map(|text| wild("AllowedOrigin", text)).collect::<Result<_, _>>()?,
        methods: rule.allowed_methods.clone(),
        headers: headers.map(|text| wild("AllowedHeader", &text.to_ascii_lowercase())).collect::<Result<_, _>>()?,
        exposed,
        max_age_secs: rule.max_age_seconds,
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn texts(all: &[&str]) -> Vec<String> {
        all.iter().map(|&text| text.to_owned()).collect()
    }

    fn given(origins: &[&str], methods: &[&str], headers: &[&str]) -> CORSRule {
        CORSRule {
            allowed_headers: Some(texts(headers)),
            allowed_methods: texts(methods),
            allowed_origins: texts(origins),
            expose_headers: None,
            id: None,
            max_age_seconds: None,
        }
    }

    fn read(rules: Vec<CORSRule>) -> Result<Cors, String> {
        Cors::read(&CORSConfiguration { cors_rules: rules })
    }

    fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
        headers.get(name).map_or("", |value| value.to_str().unwrap())
    }

    #[test]
    fn the_first_matching_rule_applies() {
        let mut shop = given(&["https://shop.example.com", "http://*.example.org"], &["GET", "PUT"], &["x-amz-*"]);
        shop.expose_headers = Some(texts(&["ETag", "x-amz-meta-a"]));
        shop.max_age_seconds = Some(600);
        let cors = read(vec![shop, given(&["*"], &["GET"], &[])]).unwrap();
        for (origin, method, allowed) in [
            ("https://shop.example.com", "PUT", "https://shop.example.com"),
            ("http://a.example.org", "PUT", "http://a.example.org"),
            ("http://example.org", "PUT", ""),
            ("https://shop.example.com.evil.net", "PUT", ""),
            ("https://other.example.com", "GET", "*"),
            ("https://other.example.com", "DELETE", ""),
            ("null", "GET", "*"),
        ] {
            let response = cors.response_headers(origin, method).unwrap_or_default();
            assert_eq!(header(&response, "access-control-allow-origin"), allowed, "{origin} {method}");
            let credentials = if ["", "*"].contains(&allowed) { "" } else { "true" };
            assert_eq!(header(&response, "access-control-allow-credentials"), credentials, "{origin} {method}");
        }
        let response = cors.response_headers("https://shop.example.com", "GET").unwrap();
        assert_eq!(header(&response, "access-control-expose-headers"), "ETag, x-amz-meta-a");
        assert_eq!(header(&response, "access-control-max-age"), "600");
        assert_eq!(header(&response, "access-control-allow-methods"), "GET, PUT");
    }

    #[test]
    fn a_preflight_asks_for_headers_too() {
        let cors =
            read(vec![given(&["https://a"], &["PUT"], &["X-Amz-*", "Content-Type"]), given(&["*"], &["PUT"], &[])]);
        let cors = cors.unwrap();
        for (headers, allowed) in [
            (&["content-type", "x-amz-date"][..], "https://a"),
            (&["content-type", "authorization"], ""),
            (&[], "https://a"),
        ] {
            let response = cors.preflight("https://a", "PUT", &texts(headers)).unwrap_or_default();
            assert_eq!(header(&response, "access-control-allow-origin"), allowed, "{headers:?}");
            let echoed = if allowed.is_empty() { String::new() } else { headers.join(", ") };
            assert_eq!(header(&response, "access-control-allow-headers"), echoed);
        }
        assert!(cors.preflight("https://b", "PUT", &texts(&["x-amz-date"])).is_none());
        assert!(cors.preflight("https://b", "PUT", &[]).is_some());
    }

    #[test]
    fn wrong_rules_are_refused() {
        let good = given(&["*"], &["GET"], &["*"]);
        assert!(read(vec![good.clone(); 100]).is_ok());
        let exposing = |name: &str| CORSRule { expose_headers: Some(texts(&[name])), ..good.clone() };
        for rules in [
            Vec::new(),
            vec![good.clone(); 101],
            vec![given(&["http://*.*"], &["GET"], &[])],
            vec![given(&["*"], &["PATCH"], &[])],
            vec![given(&["*"], &["get"], &[])],
            vec![given(&[], &["GET"], &[])],
            vec![given(&["*"], &[], &[])],
            vec![given(&["*"], &["GET"], &["x-*-*"])],
            vec![exposing("x-*")],
            vec![exposing("a b")],
            vec![CORSRule { id: Some("x".repeat(256)), ..good.clone() }],
            vec![CORSRule { max_age_seconds: Some(-1), ..good.clone() }],
        ] {
            assert!(read(rules.clone()).is_err(), "{rules:?}");
        }
    }
}
