//! Real reports give the figures that a plain count of their tags gives, in any packing. Hostile input takes bounded memory.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::io::{Cursor, Write as _};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::write::GzEncoder;
use reputation::dmarc::ReportError::{Damaged, NoReport, TooLarge};
use reputation::dmarc::{ReportError, read};
use serde_json::{Value, json};
use zip::write::SimpleFileOptions;
use zip::{CompressionMethod, ZipWriter};

const HEAD: &str = "<feedback><report_metadata><org_name>Mail Co</org_name><report_id>7</report_id></report_metadata>\
    <policy_published><domain>shop.example</domain><p>none</p></policy_published>";
const PASSES: &str = "<record><row><source_ip>192.0.2.1</source_ip><count>5</count>\
    <policy_evaluated><dkim>pass</dkim><spf>fail</spf></policy_evaluated></row></record>";
const FAILS: &str = "<record><row><source_ip>2001:db8::1</source_ip><count>2</count>\
    <policy_evaluated><dkim>fail</dkim><spf>fail</spf><reason><comment>none</comment></reason></policy_evaluated></row>\
    <auth_results><dkim><domain>a.example</domain><result>pass</result></dkim></auth_results></record>";

fn samples() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/samples")
}

/// A report with 2 records, 7 messages and 5 passes.
fn xml() -> String {
    format!("{HEAD}{FAILS}{PASSES}</feedback>")
}

fn gzip(bytes: impl AsRef<[u8]>) -> Vec<u8> {
    let mut packer = GzEncoder::new(Vec::new(), Compression::fast());
    packer.write_all(bytes.as_ref()).unwrap();
    packer.finish().unwrap()
}

fn zip(files: &[&[u8]], method: CompressionMethod) -> Vec<u8> {
    let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
    for (number, file) in files.iter().enumerate() {
        archive
            .start_file(number.to_string(), SimpleFileOptions::default().compression_method(method))
            .unwrap();
        archive.write_all(file).unwrap();
    }
    archive.finish().unwrap().into_inner()
}

fn mail(fields: &str, body: &str) -> Vec<u8> {
    format!("From: dmarc@mail.example\r\n{fields}\r\n\r\n{body}").into_bytes()
}

/// The records, messages and passes of all reports in `input`.
fn figures(input: &[u8]) -> Result<Vec<(usize, u64, u64)>, ReportError> {
    let reports = read(input)?.into_iter();
    Ok(reports
        .map(|report| (report.rows.len(), report.counts().messages, report.counts().passed))
        .collect())
}

/// Checks the DMARC reports that `expected.jsonl` in `folder` names, and returns their number.
fn check_folder(folder: &Path) -> usize {
    let cases = std::fs::read_to_string(folder.join("expected.jsonl")).unwrap();
    let cases = cases.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let cases: Vec<Value> = cases.filter(|case| case["kind"] == "dmarc").collect();
    for case in &cases {
        let file = case["file"].as_str().unwrap();
        let reports = read(&std::fs::read(folder.join(file)).unwrap());
        let Ok([report]) = reports.as_deref() else { panic!("{file}: {reports:?}") };
        let counts = report.counts();
        assert_eq!(
            json!([report.reporter, report.id, report.rows.len(), counts.messages, counts.passed]),
            json!(
                ["reporter", "report_id", "records", "messages", "passes"].map(|name| &case[name])
            ),
            "{file}"
        );
    }
    cases.len()
}

#[test]
fn every_sample_gives_its_figures() {
    assert_eq!(check_folder(&samples()), 23);
}

#[test]
#[ignore = "needs the collection in POSTRIDER_CORPUS: `make interop WHAT=corpus`"]
#[expect(clippy::disallowed_methods, reason = "a test has no configuration to read it from")]
fn every_report_of_the_corpus_gives_its_figures() {
    let beside = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../shared/corpus");
    let corpus = std::env::var_os("POSTRIDER_CORPUS").map_or(beside, PathBuf::from);
    let checked = check_folder(&corpus.join("reputation"));
    assert!(checked > 0);
    println!("{checked} DMARC reports give their figures");
}

#[test]
fn a_report_is_found_by_its_content() {
    let packed = gzip(xml());
    let xml = xml();
    let (first, second) = xml.split_at(100);
    let base64 = STANDARD.encode(&packed);
    let encoded = "Content-Type: text/plain\r\nContent-Transfer-Encoding: BASE64";
    let inner = String::from_utf8(mail(encoded, &base64)).unwrap();
    let nested = format!(
        "--b\r\nContent-Type: multipart/alternative; boundary=b1\r\n\r\n--b1\r\n\r\n<p>Your feedback<br>\r\n--b1--\r\n\
         --b\r\nContent-Type: message/rfc822\r\n\r\n{inner}\r\n"
    );
    let inputs = [
        ("bytes after gzip", [&packed[..], b"\r\n\0\0"].concat()),
        ("gzip without its checksum", packed[..packed.len() - 8].to_vec()),
        ("two members", [gzip(first), gzip(second)].concat()),
        ("gzip twice", gzip(&packed)),
        (
            "gzip in zip, after another file",
            zip(&[b"\0\x05\x16\x07", b"", &packed], CompressionMethod::Stored),
        ),
        ("a wrong type", mail(encoded, &base64)),
        ("no padding", mail(encoded, base64.trim_end_matches('='))),
        ("a footer", mail(encoded, &format!("{base64}\r\n\r\n-- \r\nScanned.\r\n"))),
        ("undeclared base64", mail("Subject: report", &base64)),
        ("declared base64 that is none", mail(encoded, &xml.replace("><", ">\r\n<"))),
        ("binary", [mail("Content-Type: application/zip", ""), packed.clone()].concat()),
        (
            "quoted-printable",
            mail(
                "Content-Transfer-Encoding: quoted-printable",
                &xml.replace("<count", "=3Cco=\r\nunt"),
            ),
        ),
        (
            "forwarded, no last boundary",
            mail("Content-Type: multipart/mixed;\r\n boundary=\"b\"", &nested),
        ),
        (
            "a byte order mark",
            format!("\u{feff}\n<?xml version=\"1.0\" encoding=\"UTF-16\"?>{xml}\0").into_bytes(),
        ),
        ("UTF-16", format!("\u{feff}{xml}").encode_utf16().flat_map(u16::to_le_bytes).collect()),
        ("UTF-16, big-endian", xml.encode_utf16().flat_map(u16::to_be_bytes).collect()),
    ];
    for (name, input) in inputs {
        assert_eq!(figures(&input), Ok(vec![(2, 7, 5)]), "{name}");
    }
    let two = zip(&[xml.as_bytes(), xml.as_bytes()], CompressionMethod::Deflated);
    assert_eq!(figures(&two), Ok(vec![(2, 7, 5); 2]));
    assert_eq!(figures(&mail("Subject: cheap watches", "<b>feedback</b>")), Err(NoReport));
}

#[test]
fn sloppy_xml_gives_the_right_figures() {
    let xml = xml();
    for sloppy in [
        xml.to_uppercase(),
        xml.replace('<', "<d:").replace("<d:/", "</d:"),
        xml.replace(">5<", ">\n  5\n<").replace(">pass<", "><![CDATA[ Pass ]]><"),
        xml.replace(">5<", ">&#53;<").replace("Mail Co", "Mail & Co &nbsp;"),
        xml.replace(">none</comment>", ">a < b</comment>"),
        xml.replace(">none</comment>", ">from <ann@a.example></comment>"),
        xml.replace(
            "<row>",
            "<!-- <count>9</count> --><row><extension><result>pass</result></extension>",
        ),
        xml.replace("</row>", ""),
    ] {
        assert_eq!(figures(sloppy.as_bytes()), Ok(vec![(2, 7, 5)]), "{sloppy}");
    }
    let empty = format!("{HEAD}<record><row><source_ip/><count/></row></record></feedback>");
    assert_eq!(figures(empty.as_bytes()), Ok(vec![(1, 0, 0)]));
    let (before, after) = xml.split_once("Mail Co").unwrap();
    let latin_1 = [before.as_bytes(), b"M\xfcller &amp; Co", after.as_bytes()].concat();
    assert_eq!(read(&latin_1).unwrap()[0].reporter, "Müller & Co");
}

#[test]
fn doubtful_figures_are_refused() {
    let xml = xml();
    for doubtful in [
        xml.replace(">5<", ">-5<"),
        xml.replace(">5<", ">5<b/>0<"),
        xml.replace("<count>5</count>", ""),
        xml.replace("<count>5</count>", "<count>5</count><count>1</count>"),
        xml.replacen("</record>", "", 1),
        xml.replace(PASSES, &PASSES.replace("record>", "entry>")),
        // The quotes would hide a whole record in one tag.
        format!("{HEAD}{FAILS}{PASSES}{FAILS}</feedback>")
            .replace(">none</comment>", ">a <b isn't</comment>"),
    ] {
        assert!(matches!(figures(doubtful.as_bytes()), Err(Damaged(_))), "{doubtful}");
    }
    let packed = gzip(&xml);
    for input in [xml.as_bytes(), &packed, &zip(&[xml.as_bytes()], CompressionMethod::Deflated)] {
        for end in 0..input.len() {
            let found = figures(&input[..end]);
            assert!(found.is_err() || found == Ok(vec![(2, 7, 5)]), "cut at {end}: {found:?}");
        }
    }
}

#[test]
fn no_damaged_sample_causes_a_panic() {
    for file in std::fs::read_dir(samples().join("dmarc")).unwrap() {
        let bytes = std::fs::read(file.unwrap().path()).unwrap();
        for at in (0..bytes.len()).step_by(bytes.len() / 100) {
            let mut damaged = bytes.clone();
            damaged[at] = b"<>&\"\xff\n-="[at % 8];
            let _ = read(&damaged);
        }
    }
}

#[test]
fn bombs_take_bounded_memory() {
    let megabyte = gzip(vec![b' '; 1 << 20]);
    let laughs: String =
        (1..30).map(|n| format!("<!ENTITY e{n} \"&e{0};&e{0};&e{0};\">", n - 1)).collect();
    let entities = format!(
        "<!DOCTYPE feedback [<!ENTITY e0 SYSTEM \"file:///etc/passwd\">{laughs}]>{}",
        xml()
    );
    let many_parts = mail("Content-Type: multipart/mixed; boundary=b", &"--b\n".repeat(500_000));
    let inputs = [
        ("1 GiB in gzip in gzip", gzip(megabyte.repeat(1024)), 128),
        ("the same in zip", zip(&[&megabyte.repeat(40)], CompressionMethod::Deflated), 80),
        ("many files", zip(&[&b"x"[..]; 2000], CompressionMethod::Stored), 1),
        (
            "many ends of a zip64 directory",
            [b"PK\x03\x04".to_vec(), b"PK\x06\x06".repeat(100_000)].concat(),
            1,
        ),
        ("many parts", many_parts, 1),
        ("many records", gzip(format!("{HEAD}{}</feedback>", "<record/>".repeat(200_000))), 32),
    ];
    for (name, input, mebibytes) in inputs {
        let used = allocation_counter::measure(|| {
            assert!(matches!(read(&input), Err(TooLarge(_))), "{name}")
        });
        println!("{name}: {} bytes need {}", input.len(), used.bytes_max);
        assert!(used.bytes_max < mebibytes << 20, "{name}: {used:?}");
    }
    let used = allocation_counter::measure(|| {
        let reports = read(entities.replace("Mail Co", "&e29;&e0;").as_bytes()).unwrap();
        assert_eq!((reports[0].reporter.as_str(), reports[0].counts().messages), ("&e29;&e0;", 7));
        assert!(read(entities.replace(">5<", ">&e29;<").as_bytes()).is_err());
    });
    assert!(used.bytes_max < 64 << 10, "{used:?}");
    for deep in [
        "<a>".repeat(300_000),
        format!("{HEAD}{}", "<a>".repeat(300_000)),
        "A: b\n\n".repeat(300_000),
    ] {
        let used = allocation_counter::measure(|| assert!(read(deep.as_bytes()).is_err()));
        assert!(used.bytes_max < 4 << 20, "{used:?}");
    }
}
