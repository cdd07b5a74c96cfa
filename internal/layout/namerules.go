package layout

import (
	"fmt"
	"strings"
)

// quotedBytesMax is how much of an invalid name an error quotes.
const quotedBytesMax = 256

// nameAdvice also reaches the agent's callers, which cannot call Go.
const nameAdvice = "to make a valid name from any text, use its SHA-256 in hexadecimal, or names.Join in Go"

// NameRule is one requirement for the name that a user gives to a recipe, such as a lock or a queue. A rule returns "" for
// a valid name, and otherwise the broken requirement, such as `must not contain "/"`.
type NameRule func(name string) (broken string)

// CheckName returns nil if the name meets all rules. Otherwise the error wraps errName, the recipe's ErrName, and states
// the name and the first broken rule.
func CheckName(errName error, name string, rules ...NameRule) error {
	for _, rule := range rules {
		broken := rule(name)
		if broken == "" {
			continue
		}
		if len(name) > quotedBytesMax {
			name = name[:quotedBytesMax] + "..."
		}
		return fmt.Errorf("%w: %q %s (%s)", errName, name, broken, nameAdvice)
	}
	return nil
}

// CheckBarrierName is [CheckName] with the rules for the names of barriers and latches.
func CheckBarrierName(errName error, name string) error {
	return CheckName(errName, name, RequirePath, RequireUnreserved)
}

// CheckLockName is [CheckName] with the rules for the names of locks, semaphores and elections.
func CheckLockName(errName error, name string) error {
	return checkSharedWithEtcd(errName, name, "both will hold at once", requireLockPath)
}

// CheckGateName is [CheckName] with the rules for the names of gates.
func CheckGateName(errName error, name string) error {
	return checkSharedWithEtcd(errName, name, "one will pass a gate that the other has closed", RequirePath)
}

// checkSharedWithEtcd checks the name of a recipe that etcd's clients may use at the same time. Those clients accept every
// name, so a refused name may be in use, and the error also says how to change the name safely. hazard is what goes wrong
// if the old and the new name are in use together.
func checkSharedWithEtcd(errName error, name, hazard string, pathRule NameRule) error {
	err := CheckName(errName, name, pathRule, RequireUnreserved)
	if err == nil || name == "" {
		return err
	}
	return fmt.Errorf("%w; if etcd's clients use this name, stop all of them before you start a program with another name, or %s",
		err, hazard)
}

// requireLockPath is [RequirePath], except that the name may end in slashes, as names for etcd's clients often do.
//
// The locks "a" and "a/" remain independent. The keys of "a/", such as "a//<lease>" and "a/.delay", do not have the form
// "a/<lease>", so the lock "a" ignores them as it ignores the keys of "a/b".
func requireLockPath(name string) string {
	if strings.Contains(strings.TrimRight(name, "/"), "//") {
		return `must not contain "//" except at its end`
	}
	return RequireNonEmpty(name)
}

// RequireNonEmpty refuses the empty name.
func RequireNonEmpty(name string) string {
	if name == "" {
		return "must not be empty"
	}
	return ""
}

// RequirePath requires segments that are separated by single slashes, as in "a", "a/b" or "/a/b". It refuses "", "a/" and
// "a//b".
func RequirePath(name string) string {
	switch {
	case strings.HasSuffix(name, "/"):
		return `must not end in "/"`
	case strings.Contains(name, "//"):
		return `must not contain "//"`
	}
	return RequireNonEmpty(name)
}

// RequireRelative refuses a leading slash.
func RequireRelative(name string) string {
	if strings.HasPrefix(name, "/") {
		return `must not begin with "/"`
	}
	return ""
}

// RequireSegment requires a single segment that is not empty.
func RequireSegment(name string) string {
	if strings.Contains(name, "/") {
		return `must not contain "/"`
	}
	return RequireNonEmpty(name)
}

// RequireUnreserved refuses a last segment that a recipe uses below its own name; see [ReservedBy]. For example, the keys
// of a lock "a/read" would be among the readers of the read-write lock "a".
func RequireUnreserved(name string) string {
	last := LastSegment(name)
	if recipe := ReservedBy(last); recipe != "" {
		return fmt.Sprintf("must not have the last segment %q, which is reserved for the keys of a %s", last, recipe)
	}
	return ""
}

// RequirePrintable refuses ASCII control characters.
func RequirePrintable(name string) string {
	if strings.ContainsFunc(name, func(r rune) bool { return r < ' ' || r == 0x7f }) {
		return "must not contain control characters"
	}
	return ""
}

// RequireNoneOf returns a rule that refuses a name with any of chars, which must be ASCII.
func RequireNoneOf(chars string) NameRule {
	return func(name string) string {
		if i := strings.IndexAny(name, chars); i >= 0 {
			return fmt.Sprintf("must not contain %q", name[i:i+1])
		}
		return ""
	}
}

// RequireMaxBytes returns a rule that refuses a name of more than limit bytes.
func RequireMaxBytes(limit int) NameRule {
	return func(name string) string {
		if len(name) > limit {
			return fmt.Sprintf("is %d bytes long; the limit is %d", len(name), limit)
		}
		return ""
	}
}
