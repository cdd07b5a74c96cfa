// Package endpoint checks and compares the URLs of members, and opens their sockets: http, https, unix and unixs.
package endpoint

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"
)

// isUnix reports whether a URL names a socket in the file system.
func isUnix(u *url.URL) bool { return u.Scheme == "unix" || u.Scheme == "unixs" }

// socketPath is the file of such a URL. Like etcd it takes unix:///path as well
// as unix://name, a file in the working directory, of which name may look like
// a host and a port.
func socketPath(u *url.URL) string { return u.Host + u.Path + u.Opaque }

// address is the host and port of a URL, or the path of its socket.
func address(u *url.URL) string { return strings.TrimSuffix(socketPath(u), "/") }

// Check checks a URL at which clients or members connect.
func Check(raw string) error {
	switch u, err := url.Parse(raw); {
	case err != nil:
		return fmt.Errorf("%q is not a URL such as http://127.0.0.1:2379", raw)
	case isUnix(u) && socketPath(u) == "":
		return fmt.Errorf("%q needs a path, as in unix:///run/latchkey.sock", raw)
	case isUnix(u):
	case u.Scheme != "http" && u.Scheme != "https":
		return fmt.Errorf("%q: only http:// and https:// URLs are supported, and unix:// and unixs:// for sockets", raw)
	case u.Host == "" || u.Port() == "":
		return fmt.Errorf("%q needs a host and a port, as in http://127.0.0.1:2379", raw)
	case u.Path != "" && u.Path != "/":
		return fmt.Errorf("%q must not have a path", raw)
	}
	return nil
}

// openSocket listens on a URL.
func openSocket(ctx context.Context, u *url.URL) (net.Listener, error) {
	if !isUnix(u) {
		return listenTCP(ctx, u.Host)
	}
	path := socketPath(u)
	if err := removeStaleSocket(ctx, path); err != nil {
		return nil, err
	}
	var lc net.ListenConfig
	return lc.Listen(ctx, "unix", path) // which removes the file when it is closed
}

// A port that is in use is tried for a second.
const (
	listenAttempts = 50
	listenPause    = 20 * time.Millisecond
)

// listenTCP waits briefly for a port that is in use. A closed socket stays open in a child process that has been forked
// and has not yet executed its program, and a killed process keeps its sockets until it has exited.
func listenTCP(ctx context.Context, host string) (net.Listener, error) {
	var lc net.ListenConfig
	for attempt := 1; ; attempt++ {
		l, err := lc.Listen(ctx, "tcp", host)
		if !errors.Is(err, syscall.EADDRINUSE) || attempt == listenAttempts {
			return l, err
		}
		select {
		case <-time.After(listenPause):
		case <-ctx.Done():
			return nil, err
		}
	}
}

// removeStaleSocket removes a socket on which no process listens. Any other file stays, and is an error.
func removeStaleSocket(ctx context.Context, path string) error {
	info, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case info.Mode().Type() != fs.ModeSocket:
		return fmt.Errorf("%s exists and is not a socket", path)
	}
	var d net.Dialer
	c, err := d.DialContext(ctx, "unix", path)
	switch {
	case err == nil:
		_ = c.Close()
		return syscall.EADDRINUSE
	case !errors.Is(err, syscall.ECONNREFUSED):
		return err
	}
	return os.Remove(path)
}

// Of is the URL at which clients reach a listener without TLS.
func Of(l net.Listener) string {
	if a, ok := l.Addr().(*net.UnixAddr); ok {
		return "unix://" + a.Name
	}
	return "http://" + l.Addr().String()
}

// Listen opens a socket for each URL, unless one is given. kind is the middle of the flag's name, for errors.
func Listen(ctx context.Context, kind string, urls []string, given net.Listener) ([]net.Listener, error) {
	if given != nil {
		return []net.Listener{given}, nil
	}
	var open []net.Listener
	for _, raw := range urls {
		u, err := url.Parse(raw)
		if err == nil {
			var l net.Listener
			if l, err = openSocket(ctx, u); err == nil {
				open = append(open, l)
				continue
			}
		}
		for _, l := range open {
			_ = l.Close()
		}
		if errors.Is(err, syscall.EADDRINUSE) {
			return nil, fmt.Errorf("%s is in use by another process: stop it or change listen-%s-urls", address(u), kind)
		}
		return nil, fmt.Errorf("listen for %ss on %s: %w", kind, raw, err)
	}
	return open, nil
}

// IsSecure reports whether a URL uses TLS.
func IsSecure(raw string) bool {
	u, err := url.Parse(raw)
	return err == nil && (u.Scheme == "https" || u.Scheme == "unixs")
}

// AsSecure returns raw with a TLS scheme if the URL as uses TLS.
func AsSecure(raw, as string) string {
	scheme, rest, ok := strings.Cut(raw, "://")
	if !ok || !IsSecure(as) || IsSecure(raw) {
		return raw
	}
	return scheme + "s://" + rest
}

// Distinct returns the URLs without those of an address that is listed before,
// with or without TLS: they share its listener.
func Distinct(urls []string) []string {
	var all []string
	for i, u := range urls {
		if !slices.ContainsFunc(urls[:i], func(v string) bool { return Shared(u, v) || u == v && !strings.HasSuffix(u, ":0") }) {
			all = append(all, u)
		}
	}
	return all
}

// Shared reports whether two URLs are the same address, once with TLS and once
// without.
func Shared(a, b string) bool {
	u, err := url.Parse(a)
	v, verr := url.Parse(b)
	return err == nil && verr == nil && isUnix(u) == isUnix(v) && address(u) == address(v) && u.Port() != "0" && IsSecure(a) != IsSecure(b)
}

// Ports returns the URLs without their hosts.
func Ports(urls []string) (out []string) {
	for _, raw := range urls {
		if u, err := url.Parse(raw); err == nil {
			out = append(out, u.Scheme+":"+u.Port())
		}
	}
	return out
}

// Same reports whether two lists have the same URLs, in any order.
func Same(a, b []string) bool {
	trim := func(urls []string) []string {
		out := make([]string, len(urls))
		for i, u := range urls {
			out[i] = strings.TrimSuffix(u, "/")
		}
		slices.Sort(out)
		return out
	}
	return slices.Equal(trim(a), trim(b))
}

// IsPeer reports whether u may be added as the peer URL of a member.
func IsPeer(u *url.URL) bool {
	if isUnix(u) {
		return socketPath(u) != ""
	}
	_, _, err := net.SplitHostPort(u.Host)
	return err == nil && u.Path == "" && (u.Scheme == "http" || u.Scheme == "https")
}
