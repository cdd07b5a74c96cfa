// Package naming has the rules that recipes apply to names.
package naming

import (
	"fmt"
	"strings"

	"github.com/latchkey-go/latchkey/internal/layout"
)

// quotedBytesMax is how much of an invalid name an error quotes.
const quotedBytesMax = 256

// Rule returns the requirement that a name breaks, such as `must not contain "/"`,
// or "" if it breaks none.
type Rule func(name string) (broken string)

// Check returns nil if the name meets all rules. Otherwise it returns an error
// that wraps errName, the recipe's ErrName, and states the name and the first rule
// that it breaks.
func Check(errName error, name string, rules ...Rule) error {
	for _, rule := range rules {
		broken := rule(name)
		if broken == "" {
			continue
		}
		if len(name) > quotedBytesMax {
			name = name[:quotedBytesMax] + "..."
		}
		return fmt.Errorf("%w: %q %s (names.Join builds a valid name from any text)", errName, name, broken)
	}
	return nil
}

// CheckContended is [Check] with the rules for the names of barriers and latches.
func CheckContended(errName error, name string) error { return Check(errName, name, Path, Unreserved) }

// CheckLock is [Check] with the rules for the names of locks, semaphores and elections.
func CheckLock(errName error, name string) error {
	return checkSharedWithEtcd(errName, name, "both will hold at once", lockPath)
}

// CheckGate is [Check] with the rules for the names of gates.
func CheckGate(errName error, name string) error {
	return checkSharedWithEtcd(errName, name, "one will pass a gate that the other has closed", Path)
}

// checkSharedWithEtcd checks the name of a recipe that works with etcd's clients. Those accept every name, so the error
// also says how to change one that they use.
func checkSharedWithEtcd(errName error, name, hazard string, path Rule) error {
	err := Check(errName, name, path, Unreserved)
	if err == nil || name == "" {
		return err
	}
	return fmt.Errorf("%w; if etcd's clients use this name, stop all of them before you start a program with another name, or %s",
		err, hazard)
}

// lockPath is [Path], except that the name may end in slashes, as it often does for etcd's clients. The keys of "a/" are
// below "a/", but have a further slash or begin with a dot there, so "a" takes them for those of a nested name.
func lockPath(name string) string {
	if strings.Contains(strings.TrimRight(name, "/"), "//") {
		return `must not contain "//" except at its end`
	}
	return NotEmpty(name)
}

// NotEmpty refuses the empty name.
func NotEmpty(name string) string {
	if name == "" {
		return "must not be empty"
	}
	return ""
}

// Path requires segments between slashes. Only the first segment may be empty.
func Path(name string) string {
	switch {
	case strings.HasSuffix(name, "/"):
		return `must not end in "/"`
	case strings.Contains(name, "//"):
		return `must not contain "//"`
	}
	return NotEmpty(name)
}

// Relative refuses a leading slash.
func Relative(name string) string {
	if strings.HasPrefix(name, "/") {
		return `must not begin with "/"`
	}
	return ""
}

// Segment requires a single segment that is not empty.
func Segment(name string) string {
	if strings.Contains(name, "/") {
		return `must not contain "/"`
	}
	return NotEmpty(name)
}

// Unreserved refuses a last segment that a recipe uses below its own name, see
// [layout.ReservedBy].
func Unreserved(name string) string {
	last := layout.LastSegment(name)
	if recipe := layout.ReservedBy(last); recipe != "" {
		return fmt.Sprintf("must not have the last segment %q, which is reserved for the keys of a %s", last, recipe)
	}
	return ""
}

// Printable refuses ASCII control characters.
func Printable(name string) string {
	if strings.ContainsFunc(name, func(r rune) bool { return r < ' ' || r == 0x7f }) {
		return "must not contain control characters"
	}
	return ""
}

// Without refuses each of the ASCII characters.
func Without(chars string) Rule {
	return func(name string) string {
		if i := strings.IndexAny(name, chars); i >= 0 {
			return fmt.Sprintf("must not contain %q", name[i:i+1])
		}
		return ""
	}
}

// MaxBytes limits the length.
func MaxBytes(limit int) Rule {
	return func(name string) string {
		if len(name) > limit {
			return fmt.Sprintf("is %d bytes long; the limit is %d", len(name), limit)
		}
		return ""
	}
}
