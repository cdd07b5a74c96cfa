package child

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"sync"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/child/procfs"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/child/watchdog"
)

// prepareSystem makes this process a child subreaper, and returns how the processes of a command are found.
var prepareSystem = sync.OnceValues(func() (procfs.Source, error) {
	if err := watchdog.Adopt(); err != nil {
		return procfs.None, fmt.Errorf("%w: run latchkey outside of the emulator or sandbox that refuses this call", err)
	}
	return procfs.Detect()
})

// CheckSystem returns an error if a command cannot run under a Lease here, because its processes could not be found.
func CheckSystem() error {
	if _, err := prepareSystem(); err != nil {
		// If it were wrapped, a missing /proc would seem to be a missing command.
		return errors.New("cannot find the command's processes in order to stop them: " + err.Error())
	}
	return nil
}

// processSource is procfs.None if CheckSystem fails.
func processSource() procfs.Source {
	source, _ := prepareSystem()
	return source
}

// ownProgram returns the path of this program.
func ownProgram() (string, error) {
	const running = "/proc/self/exe" // even after an upgrade has replaced the file
	if _, err := os.Stat(running); err == nil {
		return running, nil
	}
	path, err := exec.LookPath(os.Args[0])
	if err != nil {
		return "", fmt.Errorf("%w: mount /proc, or start latchkey by its full path", err)
	}
	return path, nil
}
