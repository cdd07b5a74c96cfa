package agent

import (
	"net/http"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/latchkey-go/latchkey/internal/caller"
)

// callerHeader is "HOST/PID", with the host percent-encoded.
const callerHeader = "Latchkey-Caller"

// callerOf returns the process that a request names. For a request that names none, it returns the host alone.
func callerOf(r *http.Request) (caller.Process, error) {
	value := r.Header.Get(callerHeader)
	if value == "" {
		return caller.Process{Host: remoteHost(r)}, nil
	}
	escaped, number, _ := strings.CutLast(value, "/")
	host, hostErr := url.PathUnescape(escaped)
	pid, pidErr := strconv.ParseUint(number, 10, 31)
	if hostErr != nil || pidErr != nil || !utf8.ValidString(host) || strings.ContainsFunc(host, unicode.IsControl) {
		return caller.Process{}, errInvalid.errorf("header %s: %.200q must be HOST/PID, with a host in percent-encoded UTF-8", callerHeader, value)
	}
	return caller.Process{Host: host, PID: int(pid)}, nil
}

// remoteHost returns the address of a caller on another machine, or else the name of this one.
func remoteHost(r *http.Request) string {
	remote, err := netip.ParseAddrPort(r.RemoteAddr)
	if err != nil || remote.Addr().IsLoopback() {
		return caller.Self().Host
	}
	return remote.Addr().Unmap().String()
}
