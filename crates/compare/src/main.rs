//! The rgroups member of the comparison. Unless an option says otherwise, it has the default settings.

#[cfg(target_os = "linux")]
mod member;

#[cfg(target_os = "linux")]
#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let member = member::Member::join(&rgroups_compare::Args::parse()?).await?;
    rgroups_compare::serve(member)?;
    // The other members end at the same time, so there is no group to leave.
    std::process::exit(0)
}

#[cfg(not(target_os = "linux"))]
fn main() -> anyhow::Result<()> {
    anyhow::bail!("the comparison needs the network namespaces of Linux")
}
