// Package systemd runs the packages and the files of deploy/systemd under Debian's systemd, with the commands of the manual.
//
//	go test -tags=deployment -timeout=60m ./systemd
//
// It needs root, Docker, apt with current package lists, and the git history, from which it takes each earlier release's
// program, unit and manual.
//
// A machine is a container on an internal network. It has the capability SYS_ADMIN, because systemd mounts file
// systems, and it runs no service that loads modules or sets kernel parameters. A reboot restarts the container.
//
// The commands are read from the manual when the test runs. It changes only these things in them:
//
//   - The example names and addresses become those of the machines.
//   - A disk becomes a bind mount from a volume. The mount depends on a service that the test can delay or fail.
//   - `make build` and `$EDITOR` are left out: the test builds the program and edits the settings.
//   - `latchkey health` is repeated until it passes, and `member replace` gets a longer --timeout.
//
// The packages are those of `make packages`. The .deb is upgraded from a copy with the last release's program and
// version, and the .rpm from itself. A fourth machine writes while packages are upgraded and removed.
//
// After each step, every member must have exactly the acknowledged writes, or after a restore those of the snapshot.
//
// TestCommands needs no release and no package. It stops a lock's holder whose job runs under su(1): as a unit with each
// KillMode, and as the first process of a container.
//
// # Not covered
//
//   - Block devices, SELinux, AppArmor, and versions of systemd other than Debian 12's.
//   - MemoryMax= and MemoryHigh=. Other tests read memory limits from files of their own.
//   - The .rpm on a distribution that uses rpm: Debian's rpm installs and removes it here.
//   - The packages and the image for arm64, whose files are only inspected.
//   - Growing, shrinking, a rollback through a snapshot, and users. Other tests run those steps without systemd.
package systemd
