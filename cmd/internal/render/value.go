package render

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"strconv"
	"strings"

	"github.com/latchkey-go/latchkey/internal/charset"
	"github.com/latchkey-go/latchkey/recipes/discovery"
)

var (
	hostName  = regexp.MustCompile(`^\w[\w.-]{0,252}$`)
	notInWord = regexp.MustCompile(`[^\w.:/@+-]+`)
	// active is what JSON leaves as it is, although nginx, HAProxy or a shell expands it, or YAML ends a line with it.
	active = regexp.MustCompile("[$`\u007f-\u009f]")
)

// Value is text that an instance or a leader has registered.
type Value string

// String is how a template prints a Value: as one word without syntax, in which other bytes are percent-encoded.
func (v Value) String() string {
	if _, _, ok := splitAddress(string(v)); ok { // which may have brackets
		return string(v)
	}
	return notInWord.ReplaceAllStringFunc(string(v), func(s string) string {
		return "%" + strings.ReplaceAll(fmt.Sprintf("% X", s), " ", "%")
	})
}

// Instance is an instance of a service, as a template sees it.
type Instance struct {
	ID            Value
	Addr, Host    string
	Port          int
	Weight        uint32
	Zone, Version Value
	Meta          map[string]Value
}

// newInstance returns false if the address is not one.
func newInstance(in discovery.Instance[json.RawMessage]) (Instance, bool) {
	host, port, ok := splitAddress(in.Addr)
	return Instance{
		ID: Value(in.ID), Addr: in.Addr, Host: host, Port: port, Weight: in.Weight,
		Zone: Value(in.Zone), Version: Value(in.Version), Meta: fields(in.Meta),
	}, ok
}

// splitAddress accepts a DNS name or an IP address, with a port. It refuses an IPv6 zone, which can be any text.
func splitAddress(addr string) (host string, port int, ok bool) {
	host, digits, err := net.SplitHostPort(addr)
	n, portErr := strconv.ParseUint(digits, 10, 16)
	ip, ipErr := netip.ParseAddr(host)
	validHost := hostName.MatchString(host) || ipErr == nil && ip.Zone() == ""
	return host, int(n), err == nil && portErr == nil && n > 0 && validHost && addr == net.JoinHostPort(host, digits)
}

// fields returns the fields of a JSON object: strings as their text, null as nothing, and other values as JSON.
func fields(object []byte) map[string]Value {
	var encoded map[string]json.RawMessage
	decoded, _ := charset.Decode(object)  // one invalid byte must not hide the other fields
	_ = json.Unmarshal(decoded, &encoded) // anything but an object has no fields
	values := make(map[string]Value, len(encoded))
	for name, value := range encoded {
		var text Value
		if json.Unmarshal(value, &text) != nil {
			text = Value(value)
		}
		values[Value(name).String()] = text
	}
	return values
}

// checkedFields is fields, but refuses a broken object and warns of other text. It never prints the value, which may
// have a password.
func (v *view) checkedFields(object []byte) (map[string]Value, error) {
	text, err := charset.Decode(object)
	if err != nil {
		v.warnings["fields got a value that may be garbled: "+err.Error()] = true
		v.garbled = fmt.Errorf("fields got a value with an invalid byte: %w", err)
	}
	if trimmed := bytes.TrimSpace(text); !bytes.HasPrefix(trimmed, []byte("{")) {
		if len(trimmed) > 0 {
			v.warnings["fields got a value that does not begin with {, so all its fields are empty"] = true
		}
		return fields(text), nil
	}
	var syntax *json.SyntaxError
	if err := json.Unmarshal(text, new(json.RawMessage)); errors.As(err, &syntax) {
		line := 1 + bytes.Count(text[:syntax.Offset], []byte("\n"))
		return nil, fmt.Errorf("the value begins with { but is not JSON: line %d: %w", line, err)
	}
	return fields(text), nil
}

// hasReplacement reports whether text has U+FFFD, also as a Value prints it.
func hasReplacement(text []byte) bool {
	const replacement = "\ufffd"
	return bytes.Contains(text, []byte(replacement)) || bytes.Contains(text, []byte(Value(replacement).String()))
}

// raw returns a Value as it was registered, and anything else as it prints.
func raw(v any) string {
	if value, ok := v.(Value); ok {
		return string(value)
	}
	return fmt.Sprint(v)
}

// shellQuote returns text as one word for a POSIX shell.
func shellQuote(text string) (string, error) {
	if strings.Contains(text, "\x00") {
		return "", errors.New("the value has a NUL byte, which a shell cannot hold")
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'", nil
}

// toJSON returns JSON on one line.
func toJSON(v any) (string, error) {
	var out strings.Builder
	encoder := json.NewEncoder(&out)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(v)
	return active.ReplaceAllStringFunc(strings.TrimSpace(out.String()), func(s string) string { return fmt.Sprintf(`\u%04x`, []rune(s)[0]) }), err
}
