package test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

const postgresEntrypoint = "docker-entrypoint.sh"

// Stands in for the script of the official image: it reads the same variables, and writes to the same directories.
const postgresScript = `#!/bin/sh -e
PATH=%s:$PATH
if ! [ -e "$PGDATA/PG_VERSION" ]; then
    echo "$POSTGRES_PASSWORD" >"$PGDATA.password"
    initdb --no-sync --username="$POSTGRES_USER" --pwfile="$PGDATA.password" --auth=scram-sha-256 $POSTGRES_INITDB_ARGS
    echo "host all all all scram-sha-256" >>"$PGDATA/pg_hba.conf"
    echo "listen_addresses = '*'" >>"$PGDATA/postgresql.conf"
    echo "CREATE DATABASE $POSTGRES_USER" | postgres --single postgres
fi
"$@" &
# The image's STOPSIGNAL.
trap 'kill -INT $!; wait' TERM
wait
`

// postgresHome is where Debian has the newest PostgreSQL.
func postgresHome() string {
	homes, _ := filepath.Glob("/usr/lib/postgresql/*")
	if len(homes) == 0 {
		return "/usr/lib/postgresql/missing"
	}
	return homes[len(homes)-1]
}

// unpackPostgres adds what the programs need besides their libraries.
func unpackPostgres(root string) error {
	copying := exec.Command("cp", "--recursive", "--dereference", "--parents", postgresHome(), "/usr/share/postgresql", "/usr/share/zoneinfo", "/usr/lib/locale/C.utf8", "/bin/sh", root)
	if output, err := copying.CombinedOutput(); err != nil {
		return fmt.Errorf("copy PostgreSQL: %w: %s", err, output)
	}
	for _, dir := range []string{"var/run/postgresql", "dev/shm"} {
		dir = filepath.Join(root, dir)
		if err := errors.Join(os.MkdirAll(dir, 0o755), os.Chmod(dir, 0o777)); err != nil {
			return err
		}
	}
	script := fmt.Sprintf(postgresScript, filepath.Join(postgresHome(), "bin"))
	return errors.Join(
		os.WriteFile(filepath.Join(root, "usr/local/bin", postgresEntrypoint), []byte(script), 0o755),
		os.WriteFile(filepath.Join(root, "etc/passwd"), []byte("postgres:x:65532:65532::/:/bin/sh\n"), 0o644),
	)
}
