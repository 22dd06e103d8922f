//! `entangle keys check`

use api::check::{AccessCheck, AccessResult};

use crate::bucket_path;
use crate::cli::KeysCheckArgs;
use crate::console::{Console, Report, escaped};
use crate::exit::{Exit, Failure};
use crate::remote::Remote;
use crate::settings::Environment;

/// Exits with 1 if the request would be denied, so that scripts can test a key's rights.
pub(super) async fn run(args: &KeysCheckArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let request = request(args)?;
    let result = Remote::open(&args.remote, environment)?.request(|api| api.check_access(&request)).await?;
    let (exit, text) = (if result.allowed { Exit::Done } else { Exit::Failed }, describe(&result, console));
    Ok(Report { exit, json: result.into_json(), text })
}

fn request(args: &KeysCheckArgs) -> Result<AccessCheck, Failure> {
    let path = match args.url.as_deref() {
        None => "",
        Some(url) => url.strip_prefix("arn:aws:s3:::").map_or_else(|| bucket_path::path(url), Ok)?,
    };
    let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
    let pair = |text: &String| match text.split_once('=') {
        Some((name, value)) => Ok((name.to_owned(), value.to_owned())),
        None => Err(Failure::usage(format!("--context: {text:?} is not of the form KEY=VALUE"))),
    };
    Ok(AccessCheck {
        principal: args.principal.clone(),
        action: args.action.clone(),
        bucket: bucket.to_owned(),
        key: key.to_owned(),
        version_id: args.version_id.clone(),
        context: args.context.iter().map(pair).collect::<Result<_, _>>()?,
    })
}

fn describe(result: &AccessResult, console: Console) -> String {
    let verdict = |allowed| if allowed { console.style.good("allowed") } else { console.style.bad("denied") };
    let mut lines = vec![format!("The request would be {}.", verdict(result.allowed))];
    lines.extend(result.credentials_refused.iter().map(|reason| format!("  {}", escaped(reason))));
    for decision in &result.decisions {
        let (action, resource) = (escaped(&decision.action), escaped(&decision.resource));
        lines.push(format!("  {action} on {resource}: {}", verdict(decision.allowed)));
        lines.push(format!("    {}", escaped(&decision.message)));
        lines.extend(decision.details.iter().map(|detail| format!("    - {}", escaped(detail))));
    }
    lines.extend(
        result.warnings.iter().map(|warning| format!("{} {}", console.style.dim("warning:"), escaped(warning))),
    );
    lines.join("\n")
}
