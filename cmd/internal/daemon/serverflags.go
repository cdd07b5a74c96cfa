package daemon

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/server"
)

// Options is what the command line, the environment and the configuration
// file say about a member.
type Options struct {
	Config      server.Config // without Logger
	logLevel    slog.Level
	logFormat   string   // "text" or "json"
	logLikeEtcd bool     // JSON is the default, and has etcd's keys
	logOutput   []string // "stderr", "stdout" or files
	proxy       proxyOptions
	tracing     tracingOptions
	help        bool
	version     bool
	warnings    []string // one line each
}

// serverFlag is one setting of `latchkey server`: a flag, a variable in the
// environment for each of envPrefixes, and a key of the configuration file.
type serverFlag struct {
	name     string
	value    string // what the help calls its value; empty for a switch
	fallback string // what holds when it is not set, for the help
	usage    string
	// set stores a value. A flag without it is one of etcd's that has no effect
	// here: usage says why, and a value other than fallback gets a warning.
	set func(o *Options, value string) error
}

// flagGroup is a part of the help.
type flagGroup struct {
	title string
	flags []serverFlag
}

// flagGroups returns all flags, in the order of the help.
func flagGroups() []flagGroup {
	return slices.Concat(memberFlags, discoveryFlags, securityFlags, operationFlags, tracingFlags, proxyFlags, inertFlags)
}

// allFlags returns the flags of all groups.
func allFlags() []serverFlag {
	var all []serverFlag
	for _, g := range flagGroups() {
		all = append(all, g.flags...)
	}
	return all
}

func findFlag(name string) (serverFlag, bool) {
	for _, f := range allFlags() {
		if f.name == name {
			return f, true
		}
	}
	return serverFlag{}, false
}

// HasFlag reports whether the server has a flag with this name.
func HasFlag(name string) bool {
	_, ok := findFlag(name)
	return ok
}

// ParseFlags reads flags in the syntax of Go's flag package (-f and --f, the
// value behind = or a space, the last one wins) and, for what they do not set,
// the environment, given as "NAME=value". If either names a configuration file,
// that file is all that counts, as for etcd. Every error is a UsageError of one
// line that says what to change.
func ParseFlags(args, environ []string) (Options, error) {
	o := Options{logFormat: "text", logOutput: []string{"stderr"}}
	given, warnings, err := gather(args, environ)
	if err != nil {
		return o, err
	}
	o.warnings = warnings
	for _, f := range allFlags() {
		s, ok := given[f.name]
		if !ok {
			continue
		}
		var no refusal
		if err := f.apply(&o, s); errors.As(err, &no) {
			return o, cmdutil.UsageErrorf("%s is not supported: %w", s.source, err) // the value may be a secret
		} else if err != nil {
			return o, cmdutil.UsageErrorf("%s %q: %w", s.source, s.value, err)
		}
	}
	if o.logLikeEtcd && given["log-format"].value == "" {
		o.logFormat = "json"
	}
	if o.help || o.version {
		return o, nil
	}
	o.tolerate()
	if o.proxy.on {
		if o.Config.Backups != (server.Backups{}) {
			return o, cmdutil.UsageErrorf("backup-dir, backup-interval and backup-keep have no effect on a proxy: set them on a member")
		}
		return o, nil // it has no peer listener and ends no TLS, so the checks of a member do not apply
	}
	if err := o.Config.Validate(); err != nil {
		return o, cmdutil.UsageError{Err: err}
	}
	o.warnings = append(o.warnings, warnUnreachable(o.Config)...)
	o.warnings = append(o.warnings, warnOpen(o.Config)...)
	return o, nil
}

// apply stores a value, or warns that it has no effect.
func (f serverFlag) apply(o *Options, s setting) error {
	if f.set != nil {
		var no refusal
		err := f.set(o, s.value)
		switch {
		case errors.As(err, &no) && !s.isFlag(): // etcd ignores old keys and variables
			o.warnings = append(o.warnings, fmt.Sprintf("%s has no effect: %s", s.source, no))
		case err != nil && f.meansDefault(s):
			o.warnings = append(o.warnings, fmt.Sprintf("%s %q has no effect: the default, %s, applies", s.source, s.value, f.fallback))
		default:
			return err
		}
		return nil
	}
	if s.value == "" {
		return nil
	}
	same := s.value == f.fallback
	var err error
	switch f.value {
	case "":
		var on bool
		if on, err = parseSwitch(s.value); f.fallback == "" {
			err = nil // etcd takes any value of its oldest flags
		}
		same = strconv.FormatBool(on) == f.fallback
	case "DURATION":
		if _, err = cmdutil.ParseDuration(s.value); err != nil {
			err = errNotDuration
		}
	case "N", "MB":
		if _, unsigned := strconv.ParseUint(s.value, 10, 64); unsigned != nil {
			_, err = parseInteger(s.value)
		}
	}
	if err == nil && !same {
		o.warnings = append(o.warnings, fmt.Sprintf("%s has no effect: %s", s.source, f.usage))
	}
	return err
}

// into makes the setter of a field from the parser of its values.
func into[T any](parse func(string) (T, error), field func(*server.Config) *T) func(*Options, string) error {
	return func(o *Options, value string) error {
		v, err := parse(value)
		if err != nil {
			return err
		}
		*field(&o.Config) = v
		return nil
	}
}

// refusal is why the member cannot obey a flag and must not ignore it.
type refusal string

func (r refusal) Error() string { return string(r) }

// refused is the setter of such a flag. An empty value asks for nothing.
func refused(why refusal) func(*Options, string) error {
	return func(_ *Options, value string) error {
		if value == "" {
			return nil
		}
		return why
	}
}
