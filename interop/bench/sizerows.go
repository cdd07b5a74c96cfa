package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"time"

	"github.com/coder/websocket"

	"github.com/latchkey-go/latchkey/interop/harness"
)

// This file runs one row of sizeTable.

// The kinds of sizeRow.
const (
	commandRow = "latchkey"
	pageRow    = "console"
	routeRow   = "agent"
	orderRow   = "stream"
)

// sizeRow is one operation. In its line and input, "{NAME}" stands for a value of the sizeRun.
type sizeRow struct {
	kind  string
	line  string
	input string // standard input, or the request's body
	// until is the text of the output at which the row ends, for an operation that would go on.
	until    string
	exitCode int
	allPages bool // it follows the field "next"
}

func byCommand(args string) sizeRow        { return sizeRow{kind: commandRow, line: args} }
func byPage(path string) sizeRow           { return sizeRow{kind: pageRow, line: "GET " + path} }
func byRoute(methodAndPath string) sizeRow { return sizeRow{kind: routeRow, line: methodAndPath} }
func byOrder(fields string) sizeRow        { return sizeRow{kind: orderRow, line: fields, until: `"done"`} }

// byHold is a route whose response stays open, so that the next rows can use its receipt.
func byHold(path string) sizeRow { return byRoute("POST " + path).upTo(`"receipt"`) }

func (r sizeRow) with(input string) sizeRow {
	r.input = input
	return r
}

func (r sizeRow) upTo(text string) sizeRow {
	r.until = text
	return r
}

func (r sizeRow) exits(code int) sizeRow {
	r.exitCode = code
	return r
}

func (r sizeRow) paged() sizeRow {
	r.allPages = true
	return r
}

func (r sizeRow) String() string {
	if r.allPages {
		return r.kind + " " + r.line + ", all pages"
	}
	return r.kind + " " + r.line
}

var (
	sizePlaceholder = regexp.MustCompile(`\{[a-z]+\}`)
	receiptField    = regexp.MustCompile(`"receipt":"([^"]+)"`)
	failedStatus    = regexp.MustCompile(`"status":[45]`)
	nextField       = regexp.MustCompile(`"next":"([^"]+)"`)
)

func (s *sizeRun) expand(text string) string {
	return sizePlaceholder.ReplaceAllStringFunc(text, func(name string) string { return s.values[strings.Trim(name, "{}")] })
}

// sizeServer is a running console or agent.
type sizeServer struct {
	cmd *exec.Cmd
	url string
	// ctx is that of its requests. A hold lasts until it ends.
	ctx    context.Context
	cancel context.CancelFunc
}

func (s *sizeRun) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, s.program, args...)
	cmd.Env = append(cmd.Environ(), "LATCHKEY_ENDPOINTS="+strings.Join(s.cluster.Endpoints(), ","))
	return cmd
}

// startServer starts the console or the agent. root is what its paths begin with.
func (s *sizeRun) startServer(ctx context.Context, root string, args ...string) error {
	addrs, err := harness.ReservePorts(1)
	if err != nil {
		return err
	}
	server := &sizeServer{cmd: s.command(ctx, append(args, "--listen="+addrs[0])...), url: "http://" + addrs[0] + "/" + root}
	out, err := server.cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := harness.StartChild(server.cmd, syscall.SIGKILL); err != nil {
		return err
	}
	server.ctx, server.cancel = context.WithCancel(ctx)
	s.server = server
	_, err = bufio.NewReader(out).ReadString('\n') // it listens
	return err
}

func (s *sizeRun) stopServer() {
	if s.server == nil {
		return
	}
	s.server.cancel()
	_ = s.server.cmd.Process.Signal(syscall.SIGTERM) // it may have ended
	_ = s.server.cmd.Wait()
	s.server = nil
}

// run returns the bytes of a row's output, and the CPU time of its process.
func (s *sizeRun) run(ctx context.Context, row sizeRow) (output float64, cpu time.Duration, _ error) {
	row.line = s.expand(row.line)
	row.input = s.expand(row.input)
	row.until = s.expand(row.until)
	if row.kind == commandRow {
		return s.runCommand(ctx, row)
	}
	if row.kind == pageRow { // its first sample reads for the page, so the start counts
		if err := s.startServer(ctx, "", "console"); err != nil {
			return 0, 0, err
		}
	}
	timeout := time.AfterFunc(sizeRowTimeout, s.server.cancel)
	defer timeout.Stop()
	before, err := harness.ProcessCPU(s.server.cmd.Process.Pid)
	if err != nil {
		return 0, 0, err
	}
	send := s.server.request
	if row.kind == orderRow {
		send = s.server.order
	}
	text, err := send(row)
	after, cpuErr := harness.ProcessCPU(s.server.cmd.Process.Pid)
	if receipt := receiptField.FindSubmatch(text); receipt != nil {
		s.values["receipt"] = string(receipt[1])
	}
	return float64(len(text)), after - before, errors.Join(err, cpuErr)
}

func (s *sizeRun) runCommand(ctx context.Context, row sizeRow) (output float64, cpu time.Duration, _ error) {
	ctx, cancel := context.WithTimeout(ctx, sizeRowTimeout)
	defer cancel()
	cmd := s.command(ctx, strings.Fields(row.line)...)
	var stderr bytes.Buffer
	cmd.Stdin = strings.NewReader(row.input)
	cmd.Stderr = &stderr
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return 0, 0, err
	}
	if err := harness.StartChild(cmd, syscall.SIGKILL); err != nil {
		return 0, 0, err
	}
	text, err := readOutput(stdout, row.until)
	if row.until != "" {
		_ = cmd.Process.Signal(syscall.SIGTERM) // it may have ended
		_, _ = io.Copy(io.Discard, stdout)
	}
	_ = cmd.Wait() // its state is checked
	state := cmd.ProcessState
	if err != nil || row.until == "" && state.ExitCode() != row.exitCode {
		err = errors.Join(err, fmt.Errorf("%s: %.300s", state, stderr.Bytes()))
	}
	return float64(len(text)), state.UserTime() + state.SystemTime(), err
}

// readOutput reads all of r if until is empty, and otherwise up to the first line that contains it.
func readOutput(r io.Reader, until string) (text []byte, _ error) {
	if until == "" {
		return io.ReadAll(r)
	}
	for lines := bufio.NewReader(r); ; {
		line, err := lines.ReadBytes('\n')
		text = append(text, line...)
		if bytes.Contains(line, []byte(until)) {
			return text, nil
		}
		if err != nil {
			return text, fmt.Errorf("no %q in the output %.300q: %w", until, text, err)
		}
	}
}

func (s *sizeServer) request(row sizeRow) (text []byte, _ error) {
	method, path, _ := strings.Cut(row.line, " ")
	for url := s.url + path; ; {
		page, err := s.requestOnce(method, url, row)
		text = append(text, page...)
		if err != nil || !row.allPages {
			return text, err
		}
		next := nextField.FindSubmatch(page)
		if next == nil {
			return text, nil
		}
		url = s.url + path + "&after=" + string(next[1])
	}
}

func (s *sizeServer) requestOnce(method, url string, row sizeRow) ([]byte, error) {
	req, err := http.NewRequestWithContext(s.ctx, method, url, strings.NewReader(row.input))
	if err != nil {
		return nil, err
	}
	res, err := http.DefaultClient.Do(req) //nolint:bodyclose // a hold's response stays open until the server stops
	if err != nil {
		return nil, err
	}
	context.AfterFunc(s.ctx, func() { _ = res.Body.Close() })
	if res.StatusCode >= http.StatusMultipleChoices {
		problem, _ := io.ReadAll(res.Body)
		return nil, fmt.Errorf("%s: %.300q", res.Status, problem)
	}
	return readOutput(res.Body, row.until)
}

// order sends one order on a new stream, and reads notices until one contains row.until.
func (s *sizeServer) order(row sizeRow) (text []byte, _ error) {
	conn, _, err := websocket.Dial(s.ctx, s.url+"stream", nil) //nolint:bodyclose // Dial closes it
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.CloseNow() }()
	send := fmt.Appendf(nil, `[{"do":"ping"},{"n":1,%s}]`, row.line)
	for {
		if err := conn.Write(s.ctx, websocket.MessageText, send); err != nil {
			return text, err
		}
		_, notices, err := conn.Read(s.ctx)
		text = append(text, notices...)
		if err != nil || failedStatus.Match(notices) {
			return text, errors.Join(err, fmt.Errorf("no %s in the notices %.300q", row.until, text))
		}
		if bytes.Contains(notices, []byte(row.until)) {
			return text, nil
		}
		send = fmt.Appendf(nil, `[{"do":"ack","bytes":%d}]`, len(text))
	}
}
