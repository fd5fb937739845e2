//! DMARC reports: mails, archives and XML.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    // Short inputs would hardly ever be a whole report by themselves.
    let wrapped = [b"<feedback><record><row>", input, b"</row></record></feedback>"].concat();
    for input in [input, &wrapped] {
        for report in reputation::dmarc::read(input).unwrap_or_default() {
            let counts = report.counts();
            assert!(counts.passed <= counts.messages);
            assert!(report.reporter.len() <= 256 && report.id.len() <= 256);
        }
    }
});
