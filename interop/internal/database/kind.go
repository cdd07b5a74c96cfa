package database

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	_ "github.com/go-sql-driver/mysql" // the driver "mysql"
	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"
)

// Kind is a database product.
type Kind string

// The variables POSTGRES and MARIADBD can name the programs of these servers.
const (
	PostgreSQL Kind = "postgresql"
	MariaDB    Kind = "mariadb"
)

// ErrNotInstalled means that a server's program was not found.
var ErrNotInstalled = errors.New("not installed")

// engine is what differs between the kinds.
type engine struct {
	variable       string // names the program
	debianPattern  string // where Debian installs the program
	driver         string
	dsnFormat      string // takes the address and the database
	systemDatabase string
	stopSignal     syscall.Signal
	initialize     func(context.Context, *Server) error // fills the data directory
	arguments      func(*Server) []string
}

var engines = map[Kind]engine{
	PostgreSQL: {
		variable:       "POSTGRES",
		debianPattern:  "/usr/lib/postgresql/*/bin/postgres",
		driver:         "pgx",
		dsnFormat:      "postgres://postgres@%s/%s?sslmode=disable",
		systemDatabase: "postgres",
		stopSignal:     syscall.SIGQUIT, // unlike SIGKILL, it ends the children and frees the shared memory
		initialize:     initializePostgreSQL,
		arguments:      postgreSQLArguments,
	},
	MariaDB: {
		variable:       "MARIADBD",
		debianPattern:  "/usr/sbin/mariadbd",
		driver:         "mysql",
		dsnFormat:      "root@tcp(%s)/%s?tls=false",
		systemDatabase: "information_schema",
		stopSignal:     syscall.SIGKILL,
		initialize:     initializeMariaDB,
		arguments:      mariaDBArguments,
	},
}

// Program returns the path of the server's program. If there is none, the error matches ErrNotInstalled.
func (k Kind) Program() (string, error) {
	e, known := engines[k]
	if !known {
		return "", fmt.Errorf("unknown kind of database %q", k)
	}
	if path := os.Getenv(e.variable); path != "" {
		return exec.LookPath(path)
	}
	installed, err := filepath.Glob(e.debianPattern)
	if err != nil {
		return "", err
	}
	if len(installed) > 0 {
		return installed[len(installed)-1], nil
	}
	path, err := exec.LookPath(filepath.Base(e.debianPattern))
	if err != nil {
		return "", fmt.Errorf("%s is %w: set %s to its server program", k, ErrNotInstalled, e.variable)
	}
	return path, nil
}

func initializePostgreSQL(ctx context.Context, s *Server) error {
	return s.run(ctx, filepath.Join(filepath.Dir(s.program), "initdb"),
		"--pgdata="+s.dataDir(), "--username=postgres", "--auth=trust", "--encoding=UTF8", "--locale=C", "--no-sync")
}

func postgreSQLArguments(s *Server) []string {
	host, port, _ := strings.Cut(s.addr, ":")
	args := []string{
		"-D", s.dataDir(),
		"--listen_addresses=" + host,
		"--port=" + port,
		"--unix_socket_directories=",
		"--dynamic_shared_memory_type=mmap", // a killed server leaves nothing in /dev/shm
		"--fsync=on",
		"--synchronous_commit=on",
	}
	return appendSettings(args, s.settings)
}

// initializeMariaDB creates InnoDB's files, which survive a crash only after their first clean shutdown.
func initializeMariaDB(ctx context.Context, s *Server) error {
	return s.run(ctx, s.program, append(mariaDBArguments(s), "--bootstrap")...)
}

func mariaDBArguments(s *Server) []string {
	host, port, _ := strings.Cut(s.addr, ":")
	args := []string{
		"--no-defaults",
		"--datadir=" + s.dataDir(),
		"--tmpdir=" + s.dir,
		"--bind-address=" + host,
		"--port=" + port,
		"--socket=socket", // in the data directory; an absolute path could be too long
		"--pid-file=pid",
		"--skip-grant-tables", // so the server needs no system tables
		"--skip-name-resolve",
		"--character-set-server=utf8mb4", // as Debian configures it
		"--innodb-flush-log-at-trx-commit=1",
		"--innodb-use-native-aio=0", // io_uring can keep the files locked after the process has ended
	}
	return appendSettings(args, s.settings)
}

func appendSettings(args, settings []string) []string {
	for _, setting := range settings {
		args = append(args, "--"+setting)
	}
	return args
}
