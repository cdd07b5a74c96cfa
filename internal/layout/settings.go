package layout

import (
	"regexp"
	"strings"
)

// Settings is the form of the one key that every queue, every topic or every set of batches has.
type Settings struct {
	// ValueStart is how the key's value begins.
	ValueStart string

	before, after string // the name
	badName       *regexp.Regexp
}

// The forms of queues and topics.
var (
	QueueSettings = Settings{
		ValueStart: `{"version":`,
		before:     QueueRoot,
		after:      "/" + QueueConfig,
		badName:    regexp.MustCompile(`^$|//|/$|/[` + QueueSections + `](/|$)`),
	}
	TopicSettings = Settings{
		ValueStart: `{"partitions":`,
		before:     TopicRegistry,
		badName:    regexp.MustCompile(`^$|^/|//|/$|[:*]`),
	}
)

// Address is the place of a queue or topic.
type Address struct{ Namespace, Name string }

// Key returns the key of the settings of a name.
func (s Settings) Key(name string) string { return s.before + name + s.after }

// Name is the inverse of Key.
func (s Settings) Name(key string) (name string, ok bool) {
	name, ok = strings.CutPrefix(key, s.before)
	if ok {
		name, ok = strings.CutSuffix(name, s.after)
	}
	return name, ok && !s.badName.MatchString(name)
}

// Addresses returns the namespaces and names that a key may stand for, since a namespace can be any prefix. The shortest
// namespace that is empty or ends in a slash comes first. For a queue, all of them lead to the same keys; for a topic they do not.
func (s Settings) Addresses(key string) []Address {
	var likely, others []Address
	for at := 0; ; at++ {
		i := strings.Index(key[at:], s.before)
		if i < 0 {
			return append(likely, others...)
		}
		at += i
		switch name, ok := s.Name(key[at:]); {
		case !ok:
		case at == 0 || key[at-1] == '/':
			likely = append(likely, Address{key[:at], name})
		default:
			others = append(others, Address{key[:at], name})
		}
	}
}
