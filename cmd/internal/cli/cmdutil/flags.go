package cmdutil

import (
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/latchkey-go/latchkey/internal/charset"
)

// CleanValue removes what an environment file leaves around a value when no shell has read it: white space, a CR, a byte
// order mark, and one pair of quotes.
func CleanValue(value string) string {
	value = charset.TrimSpace(value)
	for _, quote := range []string{`"`, "'"} {
		if len(value) >= 2 && strings.HasPrefix(value, quote) && strings.Index(value[1:], quote) == len(value)-2 {
			return strings.TrimSpace(value[1 : len(value)-1])
		}
	}
	return value
}

// SplitList splits a list at commas and line breaks, cleans each item, and drops empty ones.
func SplitList(value string) []string {
	var list []string
	for item := range strings.FieldsFuncSeq(CleanValue(value), func(r rune) bool { return r == ',' || r == '\n' }) {
		if item = CleanValue(item); item != "" {
			list = append(list, item)
		}
	}
	return list
}

// listFlag is a flag whose value SplitList reads. Repeating the flag appends.
type listFlag struct {
	items *[]string
	given bool
}

// ListVar defines a flag for a comma-separated list.
func ListVar(f *pflag.FlagSet, items *[]string, name string, fallback []string, usage string) {
	*items = fallback
	f.Var(&listFlag{items: items}, name, usage)
}

func (l *listFlag) String() string { return strings.Join(*l.items, ",") }

func (l *listFlag) Type() string { return "strings" }

func (l *listFlag) Set(value string) error {
	if !l.given {
		*l.items, l.given = nil, true
	}
	*l.items = append(*l.items, SplitList(value)...)
	return nil
}

// ttlFlag is a duration that may also be given in seconds, as for etcdctl.
type ttlFlag time.Duration

// TTLVar defines the flag --ttl.
func TTLVar(f *pflag.FlagSet, ttl *time.Duration, fallback time.Duration, usage string) {
	*ttl = fallback
	f.Var((*ttlFlag)(ttl), "ttl", usage)
}

func (t *ttlFlag) Type() string { return "duration" }

func (t *ttlFlag) String() string {
	if *t == 0 {
		return "0" // which help does not show as a default
	}
	return time.Duration(*t).String()
}

func (t *ttlFlag) Set(value string) error {
	value = strings.TrimSpace(value)
	if _, err := strconv.ParseInt(value, 10, 64); err == nil {
		value += "s"
	}
	d, err := ParseDuration(value)
	if err != nil {
		return errors.New("must be seconds, or a duration such as 2m")
	}
	*t = ttlFlag(d)
	return nil
}

// sizeFlag is a number of bytes: an integer as in any other flag, or what ParseSize reads.
type sizeFlag int64

// SizeVar defines a flag for a number of bytes. Its default is the present value of size.
func SizeVar(f *pflag.FlagSet, size *int64, name, usage string) {
	f.Var((*sizeFlag)(size), name, usage)
}

func (s *sizeFlag) Type() string { return "size" }

func (s *sizeFlag) String() string { return strconv.FormatInt(int64(*s), 10) }

func (s *sizeFlag) Set(value string) error {
	n, err := ParseInt(value)
	if err != nil {
		n, err = ParseSize(value)
	}
	if err != nil {
		return err
	}
	*s = sizeFlag(n)
	return nil
}

// etcdctlNames makes etcdctl's names of flags aliases of ours.
func etcdctlNames(_ *pflag.FlagSet, name string) pflag.NormalizedName {
	switch name {
	case "write-out":
		return "output"
	case "command-timeout":
		return "timeout"
	}
	return pflag.NormalizedName(name)
}
