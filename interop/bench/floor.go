package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/latchkey-go/latchkey/interop/harness"
)

// floor is what a replicated write costs on this machine without a server around it. Three processes of this program do
// what no server can leave out: one receives 300 bytes, sends them to the others, writes and syncs them, and answers when
// one of the others has done so too. There is no consensus, no store and no gRPC in it, no goroutine but one and no
// poller: each waits in the system call that brings what it waits for. What a server takes beyond this is its own.
type floor struct {
	Latency time.Duration `json:"latency_ns"` // the mean
	P50     time.Duration `json:"p50_ns"`
	CPU     time.Duration `json:"cpu_ns"` // of the three, for a write
}

const (
	floorArg     = "floor-member" // first argument of the processes; the others are followers to connect to
	floorMembers = 3
	floorFor     = 1500 * time.Millisecond
	floorRequest = 300
	floorAnswer  = 64
	floorFile    = 1 << 20 // bytes of the log, which is written in a circle
	floorBlock   = 512
)

// measureFloor returns the zero floor with an error.
func measureFloor(delays harness.Delays) (f floor, err error) {
	dir, err := os.MkdirTemp("", "interop-floor-")
	if err != nil {
		return f, err
	}
	defer os.RemoveAll(dir)
	var members []*exec.Cmd
	var addresses []string
	end := func() (cpu time.Duration) {
		for _, m := range members {
			_ = m.Process.Kill() // it has ended, or will
			_ = m.Wait()
			cpu += m.ProcessState.UserTime() + m.ProcessState.SystemTime()
		}
		members = nil
		return cpu
	}
	defer end()
	for i := range floorMembers {
		args := []string{floorArg, filepath.Join(dir, fmt.Sprint(i))}
		if i == 2 {
			args = append(args, addresses...)
		}
		m := exec.Command("/proc/self/exe", args...)
		out, err := m.StdoutPipe()
		if err != nil {
			return f, err
		}
		release, err := delays.Start(m)
		if err != nil {
			return f, err
		}
		defer release()
		members = append(members, m)
		address, err := bufio.NewReader(out).ReadString('\n')
		if err != nil {
			return f, fmt.Errorf("floor: member %d: %w", i, err)
		}
		if address = strings.TrimSpace(address); i < 2 { // the client is beside the leader
			var stop func()
			if address, stop, err = delays.Relay(address); err != nil {
				return f, err
			}
			defer stop()
		}
		addresses = append(addresses, address)
	}
	writes, took, err := floorClient(addresses[2])
	if err != nil {
		return f, err
	}
	n := time.Duration(writes.count)
	return floor{Latency: took / n, P50: writes.quantile(0.5), CPU: end() / n}, nil
}

// floorClient writes for floorFor, one write at a time. It returns the time of each write, and of all.
func floorClient(leader string) (writes *histogram, took time.Duration, err error) {
	c, err := net.Dial("tcp", leader)
	if err != nil {
		return nil, 0, err
	}
	defer c.Close()
	buf := make([]byte, floorRequest)
	writes = &histogram{}
	for took < floorFor {
		start := time.Now()
		if _, err := c.Write(buf); err != nil {
			return nil, 0, err
		}
		if _, err := io.ReadFull(c, buf[:floorAnswer]); err != nil {
			return nil, 0, err
		}
		latency := time.Since(start)
		writes.add(latency)
		took += latency
	}
	return writes, took, nil
}

// floorMember is one of the processes, until its client has gone.
func floorMember(args []string) error {
	log, err := os.Create(args[0])
	if err != nil {
		return err
	}
	defer log.Close()
	if _, err := log.Write(make([]byte, floorFile)); err != nil {
		return err
	}
	if err := log.Sync(); err != nil {
		return err
	}
	var others []unix.PollFd
	for _, address := range args[1:] {
		c, err := net.Dial("tcp", address)
		if err != nil {
			return err
		}
		fd, done, err := blocking(c)
		if err != nil {
			return err
		}
		defer done()
		others = append(others, unix.PollFd{Fd: int32(fd), Events: unix.POLLIN})
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	defer l.Close()
	fmt.Println(l.Addr())
	c, err := l.Accept()
	if err != nil {
		return err
	}
	in, done, err := blocking(c)
	if err != nil {
		return err
	}
	defer done()
	return floorServe(int(log.Fd()), in, others)
}

// blocking returns the descriptor of a connection for reads that wait in the kernel.
func blocking(c net.Conn) (fd int, done func(), err error) {
	f, err := c.(*net.TCPConn).File()
	if err != nil {
		return 0, nil, err
	}
	done = func() { _, _ = f.Close(), c.Close() }
	return int(f.Fd()), done, unix.SetNonblock(int(f.Fd()), false)
}

// floorServe relies on loopback, where messages of this size come whole.
func floorServe(log, in int, others []unix.PollFd) error {
	block := make([]byte, floorBlock)
	for at, owed := int64(0), 0; ; at = (at + floorBlock) % floorFile {
		if n, err := unix.Read(in, block[:floorRequest]); n == 0 || err != nil {
			return err
		}
		for _, c := range others {
			if _, err := unix.Write(int(c.Fd), block[:floorRequest]); err != nil {
				return err
			}
		}
		if _, err := unix.Pwrite(log, block, at); err != nil {
			return err
		}
		if err := unix.Fdatasync(log); err != nil {
			return err
		}
		// Of two answers one is waited for; the other comes while the next write is under way, or is there.
		for owed += len(others); owed > len(others)/2; {
			if _, err := unix.Poll(others, -1); err != nil && !errors.Is(err, unix.EINTR) {
				return err
			}
			for _, c := range others {
				if c.Revents == 0 {
					continue
				}
				n, err := unix.Read(int(c.Fd), block[:floorAnswer])
				if n == 0 || err != nil {
					return err
				}
				owed--
			}
		}
		if _, err := unix.Write(in, block[:floorAnswer]); err != nil {
			return err
		}
	}
}
