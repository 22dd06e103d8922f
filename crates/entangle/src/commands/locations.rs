//! `entangle location`

use api::groups::{Location, NewLocation};

use crate::cli::LocationCommand;
use crate::console::{Align, Console, Report, Style, count, escaped, table};
use crate::remote::Remote;
use crate::settings::Environment;

pub(super) async fn run(
    command: &LocationCommand,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let listed = match command {
        LocationCommand::List(args) => Remote::open(&args.remote, environment)?.request(|api| api.locations()).await?,
        LocationCommand::Remove(args) => {
            Remote::open(&args.remote, environment)?.request(|api| api.remove_location(&args.name)).await?
        }
        LocationCommand::Add(args) => {
            let request = NewLocation {
                name: args.name.clone(),
                groups: args.groups.clone(),
                shards: Some(args.shards),
                strict: args.strict,
                default: args.default,
                replace: args.replace,
            };
            Remote::open(&args.remote, environment)?.request(|api| api.add_location(&request)).await?
        }
    };
    let text = describe(&listed.locations, console.style);
    Ok(Report::done(listed.into_json(), text))
}

fn describe(locations: &[Location], style: Style) -> String {
    if locations.is_empty() {
        return "There are no locations, so every bucket is in the root group.".to_owned();
    }
    let row = |location: &Location| {
        let groups: Vec<&str> = location.groups.iter().map(|group| group.name.as_str()).collect();
        let regions = if location.regions.is_empty() { "any".to_owned() } else { location.regions.join(", ") };
        [
            escaped(&location.name) + if location.default { " (default)" } else { "" },
            escaped(&groups.join(", ")),
            location.shards.to_string(),
            escaped(&regions) + if location.strict { " (strict)" } else { "" },
            count(location.buckets),
        ]
    };
    let header = ["location", "groups", "shards", "regions", "buckets"];
    table(style, Align::Left, header, locations.iter().map(row).collect())
}
