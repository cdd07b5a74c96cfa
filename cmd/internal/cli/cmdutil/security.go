package cmdutil

import (
	"crypto/tls"
	"log/slog"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/tlsfiles"
)

// security is what the flags say about how to connect, with etcdctl's names.
type security struct {
	files    client.TLSFiles
	insecure bool // unless something else asks for TLS
}

// addTo defines the flags. Their defaults are in the environment.
func (s *security) addTo(f *pflag.FlagSet, a *App) {
	text := func(field *string, name, usage string) {
		f.StringVar(field, name, a.setting(name), usage+" (or "+strings.Join(settingNames(name), ", ")+")")
	}
	yes := func(field *bool, name string, fallback bool, usage string) {
		if v, err := strconv.ParseBool(a.setting(name)); err == nil {
			fallback = v
		}
		f.BoolVar(field, name, fallback, usage)
	}
	text(&s.files.CA, "cacert", "trust the CA certificates in this `FILE`")
	text(&s.files.Cert, "cert", "present the client certificate in this `FILE`")
	text(&s.files.Key, "key", "key `FILE` of the client certificate")
	yes(&s.files.InsecureSkipVerify, "insecure-skip-tls-verify", false, "accept any server certificate")
	yes(&s.insecure, "insecure-transport", true, "without the flags above and https://, do not use TLS")
}

// settingNames are the variables of the environment for a flag. The first wins.
func settingNames(flag string) []string {
	name := strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
	return []string{"LATCHKEY_" + name, "ETCDCTL_" + name}
}

// setting is what the environment says for a flag, "" for nothing.
func (a *App) setting(flag string) string {
	for _, name := range settingNames(flag) {
		v := CleanValue(a.Getenv(name))
		if flag == "password" || flag == "user" && strings.Contains(v, ":") && !strings.ContainsAny(a.Getenv(name)[:1], `"'`) {
			v = strings.TrimRight(a.Getenv(name), "\r\n") // a password may have spaces and quotes
		}
		if v != "" {
			return v
		}
	}
	return ""
}

// config returns how to connect to the endpoints; nil for in the clear. log gets the warnings about the files.
func (s security) config(endpoints []string, log *slog.Logger) (*tls.Config, error) {
	secure := slices.ContainsFunc(endpoints, func(e string) bool {
		return strings.HasPrefix(e, "https://") || strings.HasPrefix(e, "unixs://")
	})
	if !secure && s.insecure && s.files.CA == "" && s.files.Cert == "" && s.files.Key == "" {
		return nil, nil
	}
	conf, err := tlsfiles.Client(s.files).Load(log)
	if err != nil {
		return nil, UsageErrorf("--cacert, --cert, --key: %w", err)
	}
	return conf, nil
}
