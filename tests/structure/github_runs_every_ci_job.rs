//! The GitHub workflow runs the jobs of `.ci/run` in parallel, so it has to list them again.

use anyhow::Context as _;

use crate::workspace::read;

#[test]
fn the_matrix_has_the_jobs_of_the_script() -> anyhow::Result<()> {
    let script = read(".ci/run")?;
    let jobs = script.lines().find_map(|line| line.strip_prefix("JOBS=(")?.strip_suffix(')'));
    let matrix = format!("job: [{}]", jobs.context(".ci/run has no JOBS")?.replace(' ', ", "));
    assert!(read(".github/workflows/ci.yaml")?.contains(&matrix), "ci.yaml needs `{matrix}`");
    Ok(())
}
