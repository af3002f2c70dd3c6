//! A custom discovery provider. With `DIR_PING`, each member writes its address to a file in a shared
//! directory, and finds the others by listing it.
//!
//! Run it with `cargo run -p rgroups --features unstable --example custom_discovery`.

use rgroups::discovery::{Discovery, DiscoveryProvider, MemberRecord, ProviderError};
use rgroups::protocol::{ProtId, Protocol, ProtocolFactory, attributes};
use rgroups::{Channel, ConfigLoader, Endpoint, block_on};
use std::fs;
use std::path::PathBuf;

attributes! {
    /// Discovery through a shared directory.
    pub struct DirPingConfig for "DIR_PING" {
        /// The directory. Default: `members`.
        location: String = "members".to_owned(),
    }
}

impl ProtocolFactory for DirPingConfig {
    fn build(&self) -> Box<dyn Protocol> {
        Box::new(Discovery::with_provider("DIR_PING", ProtId(901)))
    }

    fn provider(&self) -> Option<Box<dyn DiscoveryProvider>> {
        Some(Box::new(Directory(self.location.clone().into())))
    }
}

struct Directory(PathBuf);

impl Directory {
    fn file(&self, member: &MemberRecord) -> PathBuf {
        self.0.join(&member.cluster).join(member.member.to_string())
    }
}

impl DiscoveryProvider for Directory {
    fn lookup(&mut self, cluster: &str) -> Result<Vec<Endpoint>, ProviderError> {
        let files = fs::read_dir(self.0.join(cluster))?;
        // Another member may be writing or removing its file; the next lookup sees the result.
        let read = |file: std::io::Result<fs::DirEntry>| fs::read_to_string(file?.path());
        Ok(files.filter_map(|file| read(file).ok()?.parse().ok()).collect())
    }

    fn publish(&mut self, member: &MemberRecord) -> Result<(), ProviderError> {
        fs::create_dir_all(self.0.join(&member.cluster))?;
        Ok(fs::write(self.file(member), member.address.to_string())?)
    }

    fn remove(&mut self, member: &MemberRecord) -> Result<(), ProviderError> {
        Ok(fs::remove_file(self.file(member))?)
    }
}

pub(crate) const STACK: &str = r#"<config>
    <TCP bind_addr="127.0.0.1" bind_port="0"/> <DIR_PING location="${location}"/> <MERGE3/>
    <pbcast.NAKACK2/> <UNICAST3/> <pbcast.STABLE/> <pbcast.GMS/> <MFC/> <UFC/> <FRAG2/>
</config>"#;

pub(crate) fn main() -> Result<(), Box<dyn std::error::Error>> {
    let location = std::env::temp_dir().join(format!("rgroups-example-{}", std::process::id()));
    let config = ConfigLoader::new()
        .register(DirPingConfig::default())
        .define("location", &location.to_string_lossy())
        .load_xml(STACK)?;
    block_on(async {
        let a = Channel::builder(config.clone()).name("A").join("demo").await?;
        let b = Channel::builder(config).name("B").join("demo").await?;
        println!("{}", b.describe(&b.view()));
        assert_eq!(b.view().members().len(), 2);
        b.close().await?;
        a.close().await?;
        // Both members have removed their files, so the directories are empty.
        fs::remove_dir(location.join("demo"))?;
        Ok(fs::remove_dir(location)?)
    })
}
