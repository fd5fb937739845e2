//! Compiles the .proto files to Rust, without protoc.

use std::path::{Path, PathBuf};

use prost::Message as _;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let root = "../../proto";
    let public = protos(root, "postrider/v1")?;
    let internal = protos(root, "postrider/internal/v1")?;
    let descriptors = protox::compile(&public, [root])?;
    #[allow(
        clippy::disallowed_methods,
        reason = "cargo speaks to build scripts through the environment"
    )]
    let out = PathBuf::from(std::env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?);
    std::fs::write(out.join("postrider.bin"), descriptors.encode_to_vec())?;
    let services = descriptors.file.iter().flat_map(|file| &file.service);
    std::fs::write(out.join("clients.rs"), clients(services.map(|service| service.name())))?;
    println!("cargo:rerun-if-changed={root}");
    let mut config = tonic_prost_build::Config::new();
    // The module `json` finds a message's descriptor by its name.
    config.enable_type_names();
    // Few events have one, and it would make all of them larger.
    config.boxed(".postrider.v1.Event.problem");
    let all = protox::compile(public.iter().chain(&internal), [root])?;
    tonic_prost_build::configure()
        .bytes(".")
        // Sorted, so that equal requests have equal bytes for their idempotency key.
        .btree_map(".postrider.v1.Personalization")
        .btree_map(".postrider.v1.SubmitRequest.default_values")
        // These hold private keys and passwords.
        .skip_debug([
            ".postrider.v1.AwsCredentials",
            ".postrider.v1.DkimOptions",
            ".postrider.v1.WebhookSettings",
            ".postrider.internal.v1.WebhookSecrets",
            ".postrider.v1.SetSourceRequest",
        ])
        .compile_fds_with_config(all, config)?;
    Ok(())
}

/// The .proto files in `folder`, relative to `root`, and sorted.
fn protos(root: &str, folder: &str) -> std::io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(Path::new(root).join(folder))? {
        files.push(Path::new(folder).join(entry?.file_name()));
    }
    files.retain(|file| file.extension().is_some_and(|extension| extension == "proto"));
    files.sort();
    Ok(files)
}

/// The source of the macro `with_clients!`.
fn clients<'a>(services: impl Iterator<Item = &'a str>) -> String {
    let row = |service: &str| {
        let mut name = String::new();
        for letter in service.chars() {
            name.extend((letter.is_ascii_uppercase() && !name.is_empty()).then_some('_'));
            name.push(letter.to_ascii_lowercase());
        }
        format!("{name}: {name}_client::{service}Client,")
    };
    let rows = services.map(row).collect::<Vec<_>>().join(" ");
    format!(
        "/// Calls the macro `$then` with a row for each service: `warm_ups: warm_ups_client::WarmUpsClient,`.\n\
         #[macro_export]\n\
         macro_rules! with_clients {{ ($then:ident) => {{ $then! {{ {rows} }} }}; }}\n"
    )
}
