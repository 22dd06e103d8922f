//! `entangle roles`

use std::collections::BTreeMap;

use api::identity::{Role, RoleDefinition, RoleSummary, WebIdentityDefinition};
use serde_json::json;

use super::rights;
use crate::cli::{RolesAddArgs, RolesCommand};
use crate::console::{Console, Report, columns, counted, escaped};
use crate::exit::Failure;
use crate::remote::Remote;
use crate::settings::{self, Environment};

pub(super) async fn run(command: &RolesCommand, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    Ok(match command {
        RolesCommand::Add(args) => {
            let request = request(args)?;
            let remote = Remote::open(&args.role.remote, environment)?;
            // A new role cannot be read, and has no policy to lose.
            let before = remote.client.api().role(&args.role.name).await.ok();
            let role = remote.request(|api| api.define_role(&args.role.name, &request)).await?;
            rights::warn_of_dropped_policy(before.as_ref().map(|role| &role.rights), Some(&request.rights), console);
            rights::warn_of_missing_buckets(&remote, &args.rights, console).await;
            let mut text = describe(&role, console);
            if role.replaced == Some(true) {
                text += "\nThis role existed and was replaced. Its sessions have the new rights.";
            }
            Report::done(role.into_json(), text)
        }
        RolesCommand::List(args) => {
            let listed = Remote::open(&args.remote, environment)?.request(|api| api.roles()).await?;
            let row = |role: &RoleSummary| {
                (
                    escaped(&role.name),
                    format!("{:<13}  {}", role.kind, escaped(&role.description)).trim_end().to_owned(),
                )
            };
            let rows: Vec<_> = listed.roles.iter().map(row).collect();
            let total = counted(rows.len() as u64, "role", "roles");
            Report::done(listed.into_json(), format!("{total}\n{}", columns(console.style, &rows)))
        }
        RolesCommand::Show(args) => {
            let role = Remote::open(&args.remote, environment)?.request(|api| api.role(&args.name)).await?;
            let text = describe(&role, console);
            Report::done(role.into_json(), text)
        }
        RolesCommand::Remove(args) => {
            Remote::open(&args.remote, environment)?.request(|api| api.remove_role(&args.name)).await?;
            Report::done(
                json!({ "name": args.name }),
                format!("Removed the role {}. Its sessions have ended.", args.name),
            )
        }
    })
}

fn request(args: &RolesAddArgs) -> Result<RoleDefinition, Failure> {
    let rights = rights::of_flags(&args.rights)?;
    let rights =
        rights.ok_or_else(|| Failure::usage("give the role rights with --allow, --policy, --monitor or --admin"))?;
    let ca = args.issuer_ca.as_deref().map(|path| settings::read_ca("--issuer-ca", path)).transpose()?;
    let web_identity = match (args.issuer.clone(), args.audience.clone()) {
        (None, _) => None,
        (Some(issuer), Some(audience)) => {
            let (subjects, claims) = (args.subject.clone(), claims(&args.claim)?);
            Some(WebIdentityDefinition { issuer, audience, subjects, ca, claims })
        }
        (Some(_), None) => return Err(Failure::usage("--issuer needs --audience")),
    };
    Ok(RoleDefinition {
        rights,
        description: args.description.clone(),
        max_session_s: Some(u32::try_from(args.max_session.as_secs()).unwrap_or(u32::MAX)),
        trusted_keys: args.trust_key.clone(),
        web_identity,
    })
}

fn claims(flags: &[String]) -> Result<BTreeMap<String, Vec<String>>, Failure> {
    let mut claims = BTreeMap::<String, Vec<String>>::new();
    for flag in flags {
        let pair = flag.split_once('=');
        let (name, value) =
            pair.ok_or_else(|| Failure::usage("write --claim as NAME=VALUE, such as groups=storage"))?;
        claims.entry(name.to_owned()).or_default().push(value.to_owned());
    }
    Ok(claims)
}

fn describe(role: &Role, console: Console) -> String {
    let mut rows = vec![("role", escaped(&role.summary.arn)), ("description", escaped(&role.summary.description))];
    rows.extend(rights::rows(Some(&role.rights)));
    if let Some(web) = &role.web_identity {
        rows.extend([("issuer", escaped(&web.issuer)), ("audience", escaped(&web.audience))]);
        rows.extend(web.subjects.iter().map(|subject| ("subject", escaped(subject))));
        let claims = web.claims.iter().flatten();
        rows.extend(claims.map(|(name, values)| ("claim", escaped(&format!("{name} is {}", values.join(" or "))))));
    }
    rows.extend(role.trusted_keys.iter().map(|id| ("trusted key", escaped(id))));
    rows.push(("longest session", crate::when::period(role.summary.max_session_s.into())));
    rows.retain(|(_, value)| !value.is_empty());
    columns(console.style, &rows)
}
