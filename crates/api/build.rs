//! Compiles the .proto files to Rust, without protoc.

use prost::Message as _;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let root = "../../proto";
    let public = [
        "submission",
        "messages",
        "admin",
        "audit",
        "erasure",
        "content",
        "blocklists",
        "dmarc",
        "suppressions",
        "operations",
        "reputation",
        "sources",
        "warm_up",
        "webhooks",
        "limits",
        "log",
        "tracking",
    ]
    .map(|name| format!("postrider/v1/{name}.proto"));
    let internal = [
        "job",
        "directory",
        "order",
        "blocklist",
        "worker",
        "report",
        "failure",
        "content",
        "source_check",
        "sources",
        "webhook",
    ]
    .map(|name| format!("postrider/internal/v1/{name}.proto"));
    let descriptors = protox::compile(&public, [root])?;
    #[allow(
        clippy::disallowed_methods,
        reason = "cargo speaks to build scripts through the environment"
    )]
    let out = std::path::PathBuf::from(std::env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?);
    std::fs::write(out.join("postrider.bin"), descriptors.encode_to_vec())?;
    println!("cargo:rerun-if-changed={root}");
    let mut config = tonic_prost_build::Config::new();
    // The module `json` finds a message's descriptor by its name.
    config.enable_type_names();
    let all = protox::compile(public.iter().chain(&internal), [root])?;
    tonic_prost_build::configure()
        .bytes(".")
        // These hold private keys and passwords.
        .skip_debug([
            ".postrider.v1.DkimOptions",
            ".postrider.v1.WebhookSettings",
            ".postrider.internal.v1.WebhookSecrets",
            ".postrider.v1.SetSourceRequest",
        ])
        .compile_fds_with_config(all, config)?;
    Ok(())
}
