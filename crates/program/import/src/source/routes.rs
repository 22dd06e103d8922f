//! Chooses the endpoint, region and credentials of a request. All three can change during a run.

use std::collections::BTreeMap;
use std::sync::Arc;

use client::{Client, Credentials, Endpoint, Error, Options};
use parking_lot::Mutex;

use super::Profile;

const REGIONS_MAX: usize = 100;
const REGION_LEN_MAX: usize = 64;

pub(super) struct Routes {
    profile: Option<Profile>,
    state: Mutex<State>,
}

/// The way to one region.
pub(super) struct Route {
    pub(super) client: Client,
    region: String,
    credentials: Option<Credentials>,
}

struct State {
    options: Options,
    /// What the profile had when it was last read. `options` may have a session token from the environment too.
    in_profile: Option<Credentials>,
    /// The regions of the buckets that were redirected.
    regions: BTreeMap<String, String>,
    routes: BTreeMap<String, Arc<Route>>,
}

impl Routes {
    pub(super) fn new(options: Options, profile: Option<Profile>) -> Result<Self, Error> {
        let in_profile = profile.as_ref().and_then(|profile| profile.read().ok());
        let state = State { options, in_profile, regions: BTreeMap::new(), routes: BTreeMap::new() };
        let routes = Self { profile, state: Mutex::new(state) };
        routes.of("")?;
        Ok(routes)
    }

    pub(super) fn of(&self, bucket: &str) -> Result<Arc<Route>, Error> {
        let State { options, regions, routes, .. } = &mut *self.state.lock();
        let redirected = regions.get(bucket);
        // The endpoint that was given need not be that of the region that was given.
        let name = redirected.map_or("", String::as_str);
        if let Some(route) = routes.get(name) {
            return Ok(Arc::clone(route));
        }
        let mut options = options.clone();
        if let Some(region) = redirected {
            options.endpoint = in_region(&options.endpoint, region)?;
            options.region.clone_from(region);
        }
        let (region, credentials) = (options.region.clone(), options.credentials.clone());
        let route = Arc::new(Route { client: Client::new(options)?, region, credentials });
        routes.insert(name.to_owned(), Arc::clone(&route));
        Ok(route)
    }

    /// Notes the region of a bucket. Returns whether its requests now take another route than `used`.
    pub(super) fn redirect(&self, bucket: &str, used: &Route, region: String) -> bool {
        // The region becomes part of a host name.
        let is_name = (1..=REGION_LEN_MAX).contains(&region.len())
            && region.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'));
        let endpoint = used.client.endpoint();
        let is_other = region != used.region || in_region(endpoint, &region).is_ok_and(|other| other != *endpoint);
        let mut state = self.state.lock();
        let follows = is_name && is_other && state.routes.len() < REGIONS_MAX;
        if follows {
            state.regions.insert(bucket.to_owned(), region);
        }
        follows
    }

    /// Reads the profile again. Returns whether there are other credentials than those of `used`.
    pub(super) fn renew(&self, used: &Route) -> bool {
        let mut state = self.state.lock();
        // A file that is just being rewritten leaves the credentials as they are.
        let read = self.profile.as_ref().and_then(|profile| profile.read().ok());
        if read.is_some() && read != state.in_profile {
            state.options.credentials.clone_from(&read);
            state.in_profile = read;
            state.routes.clear();
        }
        state.options.credentials != used.credentials
    }
}

/// The domain of a public endpoint of Amazon S3.
pub(super) fn amazon_domain(endpoint: &Endpoint) -> Option<&'static str> {
    let is_s3 =
        |service: &str| (service.starts_with("s3.") || service.starts_with("s3-fips.")) && service.ends_with('.');
    ["amazonaws.com", "amazonaws.com.cn"]
        .into_iter()
        .find(|domain| endpoint.host().strip_suffix(domain).is_some_and(is_s3))
}

/// Only Amazon's host names are known. Any other store is asked at the same endpoint, with a signature for the region.
fn in_region(endpoint: &Endpoint, region: &str) -> Result<Endpoint, Error> {
    let Some(domain) = amazon_domain(endpoint) else { return Ok(endpoint.clone()) };
    let scheme = if endpoint.is_https() { "https" } else { "http" };
    let service = if endpoint.host().starts_with("s3-fips.") { "s3-fips" } else { "s3" };
    let stack = if endpoint.host().contains(".dualstack.") { ".dualstack" } else { "" };
    Ok(format!("{scheme}://{service}{stack}.{region}.{domain}").parse()?)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn only_amazon_hosts_change_with_the_region() {
        for (given, expected) in [
            ("s3.amazonaws.com", "s3.r-1.amazonaws.com"),
            ("s3-fips.dualstack.us-east-2.amazonaws.com", "s3-fips.dualstack.r-1.amazonaws.com"),
            ("s3.cn-north-1.amazonaws.com.cn", "s3.r-1.amazonaws.com.cn"),
            ("s3.notamazonaws.com", "s3.notamazonaws.com"),
            ("s3-proxy-1.us-east-1.elb.amazonaws.com", "s3-proxy-1.us-east-1.elb.amazonaws.com"),
            ("store.example:9000", "store.example:9000"),
        ] {
            assert_eq!(in_region(&format!("https://{given}").parse().unwrap(), "r-1").unwrap().authority(), expected);
        }
    }
}
