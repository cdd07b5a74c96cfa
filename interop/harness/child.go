package harness

import (
	"os/exec"
	"runtime"
	"sync"
	"syscall"
)

// StartChild starts cmd, which receives the signal when this process ends, even by a crash. It sets cmd.SysProcAttr.
//
// Use it instead of setting Pdeathsig. Linux sends that signal when the thread that started the child ends, and each
// member ends an arbitrary thread when it stops.
func StartChild(cmd *exec.Cmd, signal syscall.Signal) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: signal}
	started := make(chan error)
	permanentThread() <- func() { started <- cmd.Start() }
	return <-started
}

// permanentThread returns a channel whose functions run on a thread that lasts as long as the process.
var permanentThread = sync.OnceValue(func() chan<- func() {
	calls := make(chan func())
	go func() {
		runtime.LockOSThread()
		for call := range calls {
			call()
		}
	}()
	return calls
})
