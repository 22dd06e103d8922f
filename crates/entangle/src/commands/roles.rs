//! `entangle roles`

use http::Method;
use serde_json::{Value, json};

use super::rights::{self, items, text};
use crate::cli::{RoleArgs, RolesAddArgs, RolesCommand};
use crate::console::{Console, Report, columns, counted};
use crate::exit::Failure;
use crate::remote::Remote;
use crate::settings::Environment;

pub(super) async fn run(command: &RolesCommand, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let call = async |args: &RoleArgs, method: Method, document: Option<&Value>| {
        Remote::open(&args.remote, environment)?.call(method, &format!("roles/{}", args.name), document).await
    };
    Ok(match command {
        RolesCommand::Add(args) => {
            let role = call(&args.role, Method::PUT, Some(&document(args)?)).await?;
            let note = if role["replaced"] == true {
                "\nThis role existed and was replaced. Its sessions have the new rights."
            } else {
                ""
            };
            Report::done(role.clone(), describe(&role, console) + note)
        }
        RolesCommand::List(args) => {
            let listed = Remote::open(&args.remote, environment)?.call(Method::GET, "roles", None).await?;
            let roles = items(&listed["roles"]);
            let line = |role: &Value| {
                format!("{:<13}  {}", text(&role["kind"]), text(&role["description"])).trim_end().to_owned()
            };
            let rows: Vec<_> =
                roles.iter().map(|role| (role["name"].as_str().unwrap_or_default(), line(role))).collect();
            let total = counted(roles.len() as u64, "role", "roles");
            Report::done(listed.clone(), format!("{total}\n{}", columns(console.style, &rows)))
        }
        RolesCommand::Show(args) => {
            let role = call(args, Method::GET, None).await?;
            Report::done(role.clone(), describe(&role, console))
        }
        RolesCommand::Remove(args) => {
            call(args, Method::DELETE, None).await?;
            Report::done(
                json!({ "name": args.name }),
                format!("Removed the role {}. Its sessions have ended.", args.name),
            )
        }
    })
}

fn document(args: &RolesAddArgs) -> Result<Value, Failure> {
    let rights = rights::of_flags(&args.rights)?;
    let rights =
        rights.ok_or_else(|| Failure::usage("give the role rights with --allow, --policy, --monitor or --admin"))?;
    let ca = args.issuer_ca.as_deref().map(|path| rights::read_document("issuer-ca", path)).transpose()?;
    let trust = |issuer| json!({ "issuer": issuer, "audience": args.audience, "subjects": args.subject, "ca": ca });
    Ok(json!({
        "description": args.description,
        "rights": rights,
        "max_session_s": u32::try_from(args.max_session.as_secs()).unwrap_or(u32::MAX),
        "trusted_keys": args.trust_key,
        "web_identity": args.issuer.as_ref().map(trust),
    }))
}

fn describe(role: &Value, console: Console) -> String {
    let web = &role["web_identity"];
    let mut rows = vec![("role", text(&role["arn"])), ("description", text(&role["description"]))];
    rows.extend(rights::rows(&role["rights"]));
    rows.extend([("issuer", text(&web["issuer"])), ("audience", text(&web["audience"]))]);
    rows.extend(items(&web["subjects"]).iter().map(|subject| ("subject", text(subject))));
    rows.extend(items(&role["trusted_keys"]).iter().map(|id| ("trusted key", text(id))));
    let longest = std::time::Duration::from_secs(role["max_session_s"].as_u64().unwrap_or_default());
    rows.push(("longest session", humantime::format_duration(longest).to_string()));
    rows.retain(|(_, value)| !value.is_empty());
    columns(console.style, &rows)
}
