//! S3_PING: the files of FILE_PING, stored as objects in an S3 bucket.

#[cfg(feature = "s3")]
mod bucket;

use crate::settings::{join_timeout, missing_feature, non_blank, store_attributes};
use rgroups_core::Protocol;
use rgroups_core::plan::{PlanProblem, ProtocolFactory, StackPlan};
use std::time::Duration;

/// The remedy for credentials in a URL, which the client would ignore.
pub(crate) const S3_CREDENTIALS: &str = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY instead";

store_attributes! {
    /// Discovery through objects in an S3 bucket (JGroups `aws.S3_PING`).
    pub struct S3PingConfig for "S3_PING" as S3_PING {
        /// The bucket, which must exist. Required.
        bucket_name: String = String::new(),
        /// The prefix of all object keys. Default: none.
        bucket_prefix: String = String::new(),
        /// The region. Default: the variable `AWS_REGION`, or `us-east-1`.
        region_name: Option<String> = None,
        /// The URL of an S3-compatible server. Default: that of AWS.
        endpoint: Option<String> = None,
        /// Whether the bucket is named in the path instead of the host. That is always so if
        /// `endpoint` is an IP address. Default false.
        path_style_access_enabled: bool = false,
        /// The KMS key for server-side encryption. Default: the bucket's encryption.
        kms_key_id: Option<String> = None,
        /// Whether written objects grant the bucket's owner full control. Default false.
        acl_grant_bucket_owner_full_control: bool = false,
        /// Maximum time for one operation. In milliseconds, default 10 s.
        operation_timeout: Duration = Duration::from_secs(10),
    }
}

impl S3PingConfig {
    /// Returns the prefix without surrounding slashes.
    fn prefix(&self) -> &str {
        self.bucket_prefix.trim_end_matches('/')
    }
}

impl ProtocolFactory for S3PingConfig {
    fn build(&self) -> Box<dyn Protocol> {
        self.layer()
    }

    fn derive(&mut self, plan: &StackPlan) {
        self.join_wait = self.join_wait.or(join_timeout(plan));
    }

    fn check(&self, _plan: &StackPlan, problems: &mut Vec<PlanProblem>) {
        if cfg!(not(feature = "s3")) {
            problems.push(missing_feature("S3_PING", "it", "s3"));
        }
        if self.bucket_name.is_empty() {
            let what = "S3_PING.bucket_name is empty; set it to a shared bucket";
            problems.push(PlanProblem::error(&[("S3_PING", "bucket_name")], what));
        }
        if self.prefix().starts_with('/') {
            let what = "S3_PING.bucket_prefix starts with a slash, which the S3 client cannot \
                        address; remove it on all members";
            problems.push(PlanProblem::error(&[("S3_PING", "bucket_prefix")], what));
        }
        let endpoint = non_blank(&self.endpoint).unwrap_or_default();
        for (attribute, value) in [("bucket_name", &*self.bucket_name), ("endpoint", endpoint)] {
            if value.contains('@') {
                let what =
                    format!("S3_PING.{attribute} must not contain credentials; {S3_CREDENTIALS}");
                problems.push(PlanProblem::error(&[("S3_PING", attribute)], what));
            }
        }
        let is_url = |text: &str| text.starts_with("https://") || text.starts_with("http://");
        if non_blank(&self.endpoint).is_some_and(|endpoint| !is_url(endpoint)) {
            let what = "S3_PING.endpoint must start with https:// or http://";
            problems.push(PlanProblem::error(&[("S3_PING", "endpoint")], what));
        }
    }

    #[cfg(feature = "s3")]
    fn provider(&self) -> Option<Box<dyn rgroups_core::stack::provider::DiscoveryProvider>> {
        let bucket = bucket::Bucket::new(self.clone());
        Some(Box::new(crate::store::StoreProvider::new(bucket, self.cleanup()).sparing_listeners()))
    }
}
