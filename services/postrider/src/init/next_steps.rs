//! The text that `init` ends with: the DNS records, and the next three commands.

use super::answers::Answers;
use super::files::File;
use super::machine::Machine;
use super::plan::{ADMIN_KEY, API_KEY, CONFIG, SECRET};

pub(super) fn text(answers: &Answers, machine: &Machine, files: &[File]) -> String {
    let Answers { domain, hostname, ip, relay, .. } = answers;
    let relay = relay.as_ref().map(|relay| {
        let admin_key = machine.config_file(ADMIN_KEY);
        format!(
            "\n     POSTRIDER_API_KEY=$(sudo cat {}) postrider relay set main {relay} --all-mail \\\n       \
             --username NAME --password-file FILE\n     \
             (also publish the SPF and DKIM records that the relay's operator names)",
            admin_key.display()
        )
    });
    let start = match files.iter().any(File::differs) {
        true => {
            "sudo systemctl daemon-reload && sudo systemctl restart postrider-nats postrider-redis postrider\n     \
             (before the first start: sudo systemctl enable --now postrider)"
        }
        false => "sudo systemctl enable --now postrider",
    };
    format!(
        "
Back up {secret}: your DKIM keys cannot be read without it.

Publish these DNS records:

{records}
Ask your hosting company to set the reverse DNS name of the address:

PTR   {ip}  {hostname}

The DKIM and DMARC records come later: command 2 creates the key and prints them.

Next:

  1. {start}
  2. export POSTRIDER_API_KEY=$(sudo cat {api_key})
     postrider domain add {domain}{relay}
  3. sudo -u {user} postrider doctor --config {config}",
        secret = machine.config_file(SECRET).display(),
        relay = relay.unwrap_or_default(),
        records = records(answers),
        api_key = machine.config_file(API_KEY).display(),
        user = machine.user,
        config = machine.config_file(CONFIG).display(),
    )
}

/// The records of the machine, and those of the first domain's return path.
fn records(answers: &Answers) -> String {
    let (host, path, ip) = (answers.hostname.as_str(), answers.return_path(), answers.ip);
    let rows = [
        ("TYPE", "NAME", "VALUE".to_owned()),
        ("A", host, ip.to_string()),
        ("TXT", host, format!("v=spf1 ip4:{ip} -all")),
        ("MX", &path, format!("10 {host}")),
        ("TXT", &path, format!("v=spf1 include:{host} -all")),
    ];
    let width = host.len().max(path.len());
    rows.map(|(kind, name, value)| format!("{kind:<4}  {name:<width$}  {value}\n")).concat()
}
