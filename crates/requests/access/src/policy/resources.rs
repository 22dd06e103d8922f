//! The elements `Resource` and `NotResource`.

use super::PolicyQuery;
use super::document::{Node, Notes, Read};
use super::key::Key;
use super::template::{Comparison, Template};
use crate::action::{Action, Target};
use crate::pattern::Pattern;

/// The prefix of every S3 resource.
pub(super) const ARN: &str = "arn:aws:s3:::";

/// How the S3 resources of AWS begin that are neither buckets nor objects.
const OTHER_S3_RESOURCES: [&str; 5] = ["access-grants", "accesspoint", "async-request", "job", "storage-lens"];

/// The resources that a statement applies to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Resources {
    /// `bucket`, or `bucket/key`.
    s3: Vec<Template>,
    /// The names of roles.
    roles: Vec<Template>,
    /// `NotResource`: matches every other resource.
    inverted: bool,
}

/// The kinds of S3 resource that a statement can match.
#[derive(Clone, Copy)]
pub(super) struct Reach {
    bucket: bool,
    objects: bool,
}

impl Reach {
    pub(super) fn serves(self, action: Action) -> bool {
        match action.target() {
            Target::Configuration | Target::Bucket | Target::Account => self.bucket,
            Target::Object | Target::Keyed => self.objects,
            Target::Role | Target::Cluster => false,
        }
    }
}

impl Resources {
    pub(super) fn all() -> Self {
        Self { inverted: true, ..Self::default() }
    }

    /// Whether they include `resource`: a bucket, `bucket/key`, or the name of a role, according to the query's action.
    pub(super) fn have(&self, resource: &str, query: &PolicyQuery<'_>) -> bool {
        let templates = if query.action == Action::AssumeRole { &self.roles } else { &self.s3 };
        templates.iter().any(|template| template.matches(resource, query)) != self.inverted
    }

    /// Whether they include the query's bucket, or name objects in it.
    pub(super) fn touch_bucket(&self, query: &PolicyQuery<'_>) -> bool {
        let objects = format!("{}/", query.bucket);
        let has_objects =
            |template: &Template| template.expand(query).is_some_and(|found| found.matches_beyond(&objects));
        self.have(query.bucket, query) || (!self.inverted && self.s3.iter().any(has_objects))
    }

    /// What they can match in some request: in one bucket, or in any.
    pub(super) fn reach(&self, bucket: Option<&str>) -> Reach {
        let any = |test: &dyn Fn(&Pattern) -> bool| self.s3.iter().any(|template| test(&template.widest()));
        match (bucket, self.inverted) {
            (Some(bucket), false) => {
                let objects = format!("{bucket}/");
                Reach {
                    bucket: any(&|found| found.matches(bucket)),
                    objects: any(&|found| found.matches_beyond(&objects)),
                }
            }
            (Some(bucket), true) => {
                let excludes =
                    |template: &Template| matches!(template, Template::Fixed(found) if found.matches(bucket));
                Reach { bucket: !self.s3.iter().any(excludes), objects: true }
            }
            (None, false) => Reach {
                bucket: any(&|found| !found.requires('/')),
                objects: any(&|found| found.requires('/') || found.fixed_start().1),
            },
            (None, true) => Reach { bucket: true, objects: true },
        }
    }

    /// What they match in every request: the bucket, or all of its objects. In doubt they do not.
    pub(super) fn full_reach(&self, bucket: &str) -> Reach {
        if self.inverted {
            return Reach { bucket: self.s3.is_empty(), objects: self.s3.is_empty() };
        }
        let any = |test: &dyn Fn(&Pattern) -> bool| {
            self.s3.iter().any(|template| matches!(template, Template::Fixed(pattern) if test(pattern)))
        };
        // Only a `*` matches both of these keys.
        let keys = [format!("{bucket}/\0"), format!("{bucket}/\u{1}\u{1}")];
        Reach {
            bucket: any(&|found| found.matches(bucket)),
            objects: any(&|found| keys.iter().all(|key| found.matches(key))),
        }
    }

    /// Whether they include no bucket and no object.
    pub(super) fn are_outside_s3(&self) -> bool {
        !self.inverted && self.s3.is_empty()
    }

    pub(super) fn uses(&self, is_meant: fn(&Key) -> bool) -> bool {
        self.s3.iter().any(|template| template.uses(is_meant))
    }

    /// `bucket` is the bucket that the policy belongs to, if any.
    pub(super) fn read(node: Node<'_, '_>, inverted: bool, bucket: Option<&str>, notes: &mut Notes) -> Read<Self> {
        let mut resources = Self { inverted, ..Self::default() };
        for (place, text) in node.texts()? {
            let wrong = |reason: String| Node::wrong_at(&place, reason);
            if text != "*" && !text.starts_with(ARN) {
                notes.needs_version(6);
            }
            let Named { s3, role } =
                Named::by(text).ok_or_else(|| wrong(format!("{text} does not begin with {ARN}")))?;
            if s3.is_none() && bucket.is_some() {
                return Err(wrong(format!("{text} does not begin with {ARN}")));
            }
            if let Some(path) = role {
                // Roles have no path, so `role/team/*` stands for every role. That may widen a denial, but not its exception.
                let role =
                    path.rsplit('/').next().filter(|name| !inverted || !name.contains(['*', '?'])).unwrap_or(path);
                resources.roles.push(Template::read(role, Comparison::Like, &place, notes)?);
            }
            let Some(s3) = s3 else {
                if role.is_none() {
                    notes.warn(&place, &format!("{text} is not a bucket, an object or a role, and has no effect"));
                }
                continue;
            };
            let template = Template::read(s3, Comparison::Like, &place, notes)?;
            if let Some(bucket) = bucket
                && !template.widest().matches(bucket)
                && !template.widest().matches_beyond(&format!("{bucket}/"))
            {
                return Err(wrong(format!("{text} is not in the bucket {bucket}")));
            }
            resources.s3.push(template);
        }
        Ok(resources)
    }
}

/// The patterns that an ARN has for the resources that exist here.
#[derive(Default)]
struct Named<'a> {
    s3: Option<&'a str>,
    role: Option<&'a str>,
}

impl<'a> Named<'a> {
    /// `None` if the text is not an ARN, or is a mistyped ARN of a bucket. The partition is ignored.
    fn by(text: &'a str) -> Option<Self> {
        if text == "*" {
            return Some(Self { s3: Some("*"), role: Some("*") });
        }
        let mut fields: Vec<&str> = text.strip_prefix("arn:")?.splitn(5, ':').collect();
        if fields.last() == Some(&"*") {
            fields.resize(5, "*");
        }
        let &[_, service, region, account, resource] = fields.as_slice() else { return None };
        let is_of = |name: &str| Pattern::new(service).matches(name);
        let is_empty = |field: &str| Pattern::new(field).matches("");
        let mut named = Self::default();
        if is_of("iam") {
            // The account is ignored. It may be a variable, which has a colon of its own.
            named.role = match text.split_once(":role/") {
                Some((_, path)) => Some(path),
                None => (text.ends_with(":*") || text.ends_with(":role*")).then_some("*"),
            };
        }
        let is_other = !account.is_empty() && OTHER_S3_RESOURCES.iter().any(|start| resource.starts_with(start));
        if is_of("s3") && is_empty(region) && is_empty(account) {
            named.s3 = Some(resource);
        } else if service == "s3" && !is_other && resource != "*" {
            return None;
        }
        Some(named)
    }
}
