//! Stores the notification rules of buckets. The crate `events` delivers what they select.

use std::collections::HashSet;

use access::reads;
use catalog::notify;
use events::Support;
use s3s::dto::{
    Event, FilterRule, FilterRuleName, GetBucketNotificationConfigurationInput,
    GetBucketNotificationConfigurationOutput, LambdaFunctionConfiguration, NotificationConfiguration,
    NotificationConfigurationFilter, PutBucketNotificationConfigurationInput, PutBucketNotificationConfigurationOutput,
    QueueConfiguration, S3KeyFilter, TopicConfiguration,
};
use s3s::{S3Request, S3Response, S3Result, s3_error};
use s3wire::error;
use types::attributes::BucketChange;
use types::notify::{Rule, RuleElement, is_target_name};

use crate::call::Call;
use crate::state::S3Api;

impl S3Api {
    pub(crate) async fn put_bucket_notification_configuration(
        &self,
        mut request: S3Request<PutBucketNotificationConfigurationInput>,
    ) -> S3Result<S3Response<PutBucketNotificationConfigurationOutput>> {
        let call = Call::of(&mut request)?;
        let (bucket, rules) = (request.input.bucket, rules_of(request.input.notification_configuration)?);
        let output = PutBucketNotificationConfigurationOutput::default();
        // Without a write, the request also succeeds in a cluster that has not been upgraded. With groups, an earlier attempt may
        // not have reached them all, and only a write waits for them.
        if rules.is_empty() && !self.node.has_groups() && self.notification_rules(&bucket).await?.is_empty() {
            return Ok(S3Response::new(output));
        }
        Ok(S3Response::with_headers(output, self.configure(&call, bucket, BucketChange::Notifications(rules)).await?))
    }

    pub(crate) async fn get_bucket_notification_configuration(
        &self,
        request: S3Request<GetBucketNotificationConfigurationInput>,
    ) -> S3Result<S3Response<GetBucketNotificationConfigurationOutput>> {
        let mut output = GetBucketNotificationConfigurationOutput::default();
        for rule in self.notification_rules(&request.input.bucket).await? {
            let filter = filter_of(&rule);
            let (id, events) = (Some(rule.id), rule.events.into_iter().map(Event::from).collect());
            match rule.element {
                RuleElement::Queue => {
                    let queue = QueueConfiguration { id, events, filter, queue_arn: rule.arn };
                    output.queue_configurations.get_or_insert_default().push(queue);
                }
                RuleElement::Topic => {
                    let topic = TopicConfiguration { id, events, filter, topic_arn: rule.arn };
                    output.topic_configurations.get_or_insert_default().push(topic);
                }
                RuleElement::Function => {
                    let function = LambdaFunctionConfiguration { id, events, filter, lambda_function_arn: rule.arn };
                    output.lambda_function_configurations.get_or_insert_default().push(function);
                }
            }
        }
        Ok(S3Response::new(output))
    }

    async fn notification_rules(&self, bucket: &str) -> S3Result<Vec<Rule>> {
        reads::read_bucket(&self.node, bucket).await?;
        let row = notify::rules(&self.node.read(), bucket).map_err(|error| error::read(&error))?;
        Ok(row.current().to_vec())
    }
}

fn rules_of(configuration: NotificationConfiguration) -> S3Result<Vec<Rule>> {
    if configuration.event_bridge_configuration.is_some() {
        return Err(s3_error!(
            NotImplemented,
            "EventBridge is not implemented; name a target in a QueueConfiguration."
        ));
    }
    let mut rules = Vec::new();
    for queue in configuration.queue_configurations.into_iter().flatten() {
        rules.push(rule_of(RuleElement::Queue, queue.id, queue.queue_arn, queue.events, queue.filter)?);
    }
    for topic in configuration.topic_configurations.into_iter().flatten() {
        rules.push(rule_of(RuleElement::Topic, topic.id, topic.topic_arn, topic.events, topic.filter)?);
    }
    for function in configuration.lambda_function_configurations.into_iter().flatten() {
        let LambdaFunctionConfiguration { id, lambda_function_arn, events, filter } = function;
        rules.push(rule_of(RuleElement::Function, id, lambda_function_arn, events, filter)?);
    }
    let mut ids = HashSet::new();
    if let Some(rule) = rules.iter().find(|rule| !rule.id.is_empty() && !ids.insert(rule.id.clone())) {
        return Err(s3_error!(InvalidArgument, "Two notification rules have the ID {:?}.", rule.id));
    }
    let mut unused = (1_usize..).map(|number| format!("rule-{number}")).filter(|id| !ids.contains(id));
    rules.iter_mut().filter(|rule| rule.id.is_empty()).for_each(|rule| rule.id.extend(unused.next()));
    Ok(rules)
}

fn rule_of(
    element: RuleElement,
    id: Option<String>,
    arn: String,
    events: Vec<Event>,
    filter: Option<NotificationConfigurationFilter>,
) -> S3Result<Rule> {
    let target = target_of(&arn).map(str::to_owned).ok_or_else(|| {
        s3_error!(
            InvalidArgument,
            "A destination is arn:aws:sqs:::NAME, with the name of a target that an administrator has defined."
        )
    })?;
    let events: Vec<String> = events.into_iter().map(String::from).collect();
    for name in &events {
        match events::support(name) {
            Support::Occurs => {}
            Support::Never => {
                return Err(s3_error!(
                    NotImplemented,
                    "{name} never occurs here. Name only changes of objects, as with `mc event add --event put,delete`; \
                     the access log (--s3-access-log) records reads."
                ));
            }
            Support::Unknown => return Err(s3_error!(InvalidArgument, "{name:?} is not the name of an event.")),
        }
    }
    let (mut prefix, mut suffix) = (None, None);
    for FilterRule { name, value } in filter.and_then(|filter| filter.key?.filter_rules).into_iter().flatten() {
        let part = match name.map(|name| name.as_str().to_ascii_lowercase()).as_deref() {
            Some("prefix") => &mut prefix,
            Some("suffix") => &mut suffix,
            _ => return Err(s3_error!(InvalidArgument, "The name of a filter rule must be prefix or suffix.")),
        };
        if part.replace(value.unwrap_or_default()).is_some() {
            return Err(s3_error!(InvalidArgument, "A filter has at most one prefix and one suffix."));
        }
    }
    let (id, prefix, suffix) = (id.unwrap_or_default(), prefix.unwrap_or_default(), suffix.unwrap_or_default());
    Ok(Rule { id, target, events, prefix, suffix, arn, element })
}

/// The target that an ARN names: the last part, or in MinIO's `arn:minio:sqs::NAME:webhook` the one before.
fn target_of(arn: &str) -> Option<&str> {
    match arn.split(':').collect::<Vec<_>>()[..] {
        ["arn", "minio", _, _, name, _] | ["arn", _, _, _, _, .., name] => is_target_name(name).then_some(name),
        _ => None,
    }
}

fn filter_of(rule: &Rule) -> Option<NotificationConfigurationFilter> {
    let parts = [(FilterRuleName::PREFIX, &rule.prefix), (FilterRuleName::SUFFIX, &rule.suffix)].into_iter();
    let rules: Vec<FilterRule> = parts
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, value)| FilterRule { name: Some(FilterRuleName::from_static(name)), value: Some(value.clone()) })
        .collect();
    (!rules.is_empty())
        .then_some(NotificationConfigurationFilter { key: Some(S3KeyFilter { filter_rules: Some(rules) }) })
}
