//go:build integration

package cli

import (
	"bufio"
	"fmt"
	"html"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/ports"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

// A step of the tutorial is a block of commands with the output that may follow it, or a click with the text that it may reveal.
var tutorialStep = regexp.MustCompile("(?ms)^```sh\n(.*?)^```\n(?:\n```text\n(.*?)^```)?" +
	`|^\d\. Click \*\*(\w+)\*\*(?: to see ` + "`([^`]+)`)?")

// tutorialPatience bounds the wait for one step.
const tutorialPatience = 2 * time.Minute

// TestTutorial follows docs/tutorial.md, with free loopback ports in place of the default ones.
func TestTutorial(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../../docs/tutorial.md")
	require.NoError(t, err)
	console := ports.Addr(t)
	text := strings.NewReplacer("latchkey console", "latchkey console --listen="+console, "127.0.0.1:2390", console).Replace(string(page))
	steps := tutorialStep.FindAllStringSubmatch(text, -1)
	require.Len(t, steps, strings.Count(text, "```sh")+strings.Count(text, "Click "))
	require.NotEmpty(t, steps)

	terminal := openTutorialTerminal(t)
	browser := &tutorialBrowser{t: t, at: &url.URL{Scheme: "http", Host: console, Path: "/"}}
	for _, step := range steps {
		if commands := step[1]; commands != "" {
			terminal.enter(commands, step[2])
			continue
		}
		browser.click(step[3])
		browser.await(regexp.QuoteMeta(step[4]))
	}
}

// tutorialTerminal is one shell in an empty directory. It exits when a command fails.
type tutorialTerminal struct {
	t     *testing.T
	in    io.Writer
	out   *os.File
	lines *bufio.Scanner
}

func openTutorialTerminal(t *testing.T) *tutorialTerminal {
	self, err := os.Executable()
	require.NoError(t, err)
	bin := t.TempDir()
	// Requests get more time than the default, for slow machines.
	program := fmt.Sprintf("#!/bin/sh\n[ \"$1\" = server ] || set -- --timeout=1m \"$@\"\nexec %q %s \"$@\"\n", self, asLatchkey)
	testrun.WriteProgram(t, filepath.Join(bin, "latchkey"), program)

	member := ports.Addr(t)
	out, w := newPipe(t)
	sh := exec.CommandContext(t.Context(), "sh", "-e")
	sh.Dir = t.TempDir()
	sh.Env = append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"), "LATCHKEY_ENDPOINTS="+member,
		"LATCHKEY_LISTEN_CLIENT_URLS=http://"+member, "LATCHKEY_LISTEN_PEER_URLS=http://"+ports.Addr(t))
	sh.Stdout = w
	sh.Stderr = w
	sh.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	sh.Cancel = func() error { return syscall.Kill(-sh.Process.Pid, syscall.SIGKILL) }
	in, err := sh.StdinPipe()
	require.NoError(t, err)
	require.NoError(t, sh.Start())
	t.Cleanup(func() { _ = sh.Wait() })
	require.NoError(t, w.Close())
	terminal := &tutorialTerminal{t: t, in: in, out: out, lines: bufio.NewScanner(out)}
	terminal.enter("trap 'kill -9 0' EXIT\n", "") // so that a failed command ends the output
	return terminal
}

// enter types commands, and waits until they have returned and the expected lines have appeared, in order, among any others.
func (m *tutorialTerminal) enter(commands, expected string) {
	m.t.Helper()
	const prompt = "(the commands have returned)"
	_, err := fmt.Fprintf(m.in, "%secho '%s'\n", commands, prompt)
	require.NoError(m.t, err)
	require.NoError(m.t, m.out.SetReadDeadline(time.Now().Add(tutorialPatience)))
	missing := slices.Collect(strings.Lines(expected))
	for returned := false; !returned || len(missing) > 0; {
		require.True(m.t, m.lines.Scan(), "%sreturned: %v, missing: %q, error: %v", commands, returned, missing, m.lines.Err())
		line := m.lines.Text()
		m.t.Log(line)
		returned = returned || strings.Contains(line, prompt)
		if len(missing) > 0 && line+"\n" == missing[0] {
			missing = missing[1:]
		}
	}
}

// tutorialBrowser follows the console's links and posts its forms.
type tutorialBrowser struct {
	t  *testing.T
	at *url.URL
}

// load makes a request, follows its redirects, and returns the status and the page.
func (b *tutorialBrowser) load(method string) (int, string) {
	b.t.Helper()
	req, err := http.NewRequestWithContext(b.t.Context(), method, b.at.String(), nil)
	require.NoError(b.t, err)
	web := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: tutorialPatience}
	res, err := web.Do(req)
	require.NoError(b.t, err)
	defer res.Body.Close()
	page, err := io.ReadAll(res.Body)
	require.NoError(b.t, err)
	b.at = res.Request.URL
	return res.StatusCode, string(page)
}

// await reloads the page until it matches, as its script does: the console reads the cluster in the background.
func (b *tutorialBrowser) await(pattern string) []string {
	b.t.Helper()
	wanted := regexp.MustCompile(pattern)
	for deadline := time.Now().Add(tutorialPatience); ; <-time.After(50 * time.Millisecond) {
		_, page := b.load(http.MethodGet)
		if found := wanted.FindStringSubmatch(page); found != nil {
			return found
		}
		require.True(b.t, time.Now().Before(deadline), "%s does not match %s:\n%s", b.at, pattern, page)
	}
}

// click follows the link, or presses the button, that has the label.
func (b *tutorialBrowser) click(label string) {
	b.t.Helper()
	found := b.await(`<(a|form method="post") [^>]*?\b(?:href|action)="([^"]+)"[^>]*>(?:</?(?:svg|path|button)[^>]*>|\s)*` + label + `\s*<`)
	target, err := b.at.Parse(html.UnescapeString(found[2]))
	require.NoError(b.t, err)
	b.at = target
	if found[1] != "a" {
		status, page := b.load(http.MethodPost)
		require.Equal(b.t, http.StatusOK, status, page)
	}
}
