package render

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"text/template"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/charset"
	"github.com/latchkey-go/latchkey/internal/errclass"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/election"
)

// dependency is something that a template has read.
type dependency struct {
	key  string
	kind int
}

// The kinds of dependency.
const (
	oneKey      = iota
	allKeys     // with the prefix
	newServices // with the prefix; known services are dependencies of their own
)

func (d dependency) options() []client.WatchOption {
	switch d.kind {
	case allKeys:
		return []client.WatchOption{client.Prefix()}
	case newServices:
		return []client.WatchOption{client.Prefix(), client.WithoutDeletes()}
	}
	return nil
}

func (d dependency) concerns(e client.Event) bool {
	if d.kind != newServices {
		return true
	}
	var instance struct{ Addr string }
	text, _ := charset.Decode(e.KV.Value) // as package discovery does
	return json.Unmarshal(text, &instance) == nil && instance.Addr != ""
}

// view is one execution of the template: its functions, what they have read, and the result.
type view struct {
	conf     *Config
	services map[string]*lastSeen // shared with earlier and later views

	epoch     uint64
	revision  client.Revision // no read is older
	read      map[dependency]bool
	instances map[string][]Instance // so that each mention of a service shows the same ones
	named     map[string]bool       // the services that the template has asked for
	leaders   map[string]Value
	warnings  map[string]bool
	garbled   error     // why a field that the template could use has U+FFFD in the place of its text
	due       time.Time // of the next rendering if nothing changes; zero for never

	text    []byte
	hasLost bool // text has the last instances of a service that has none
	err     error
	unread  bool // err is a failure to read the cluster
}

func execute(ctx context.Context, conf *Config, services map[string]*lastSeen) *view {
	v := &view{
		conf: conf, services: services, epoch: conf.Client.Epoch(), revision: conf.Client.Seen(),
		read: make(map[dependency]bool), instances: make(map[string][]Instance), warnings: make(map[string]bool),
		named: make(map[string]bool), leaders: make(map[string]Value),
	}
	var out bytes.Buffer
	if err := conf.Template.Funcs(v.funcs(ctx)).Execute(&out, nil); err != nil {
		v.fail(err)
	}
	v.text = out.Bytes()
	if v.err == nil && v.garbled != nil && hasReplacement(v.text) {
		v.fail(fmt.Errorf("the file would have garbled text: %w", v.garbled))
	}
	return v
}

func (v *view) fail(err error) {
	v.err = err
	v.unread = errclass.Retryable.Has(err)
}

func (v *view) equal(other *view) bool {
	return bytes.Equal(v.text, other.text) && (v.err == nil) == (other.err == nil)
}

// confirms reports whether a file has what the template gives for the cluster as it is now.
func (v *view) confirms(path string) bool {
	if v.err != nil || v.hasLost {
		return false
	}
	content, err := os.ReadFile(path)
	return err == nil && bytes.Equal(content, v.text)
}

func (v *view) renderAgainAt(t time.Time) {
	if v.due.IsZero() || t.Before(v.due) {
		v.due = t
	}
}

// funcs returns the template's functions. An argument of type any may be a string or a Value.
func (v *view) funcs(ctx context.Context) template.FuncMap {
	return template.FuncMap{
		"service":  func(name any) ([]Instance, error) { return v.namedService(ctx, raw(name)) },
		"services": func(prefix ...string) ([]Value, error) { return v.serviceNames(ctx, strings.Join(prefix, "")) },
		"key":      func(key any, fallback ...string) (string, error) { return v.key(ctx, raw(key), fallback) },
		"leader":   func(name any) (Value, error) { return v.leader(ctx, raw(name)) },
		"fields":   func(object any) (map[string]Value, error) { return v.checkedFields([]byte(raw(object))) },
		"quote":    func(text any) (string, error) { return toJSON(raw(text)) },
		"shquote":  func(text any) (string, error) { return shellQuote(raw(text)) },
		"json":     toJSON,
		"raw":      raw,
	}
}

// service returns the instances that are up. If there are none, it returns the last ones for KeepLost.
func (v *view) service(ctx context.Context, name string) ([]Instance, error) {
	if instances, ok := v.instances[name]; ok {
		return instances, nil
	}
	s, err := discovery.List[json.RawMessage](ctx, v.conf.Client, name)
	if err != nil {
		return nil, err
	}
	v.read[dependency{name + "/", allKeys}] = true
	for _, key := range s.Invalid {
		v.warnings[fmt.Sprintf("skipping key %q: its value is not a service instance", key)] = true
	}
	up := []Instance{}
	ids := make(map[Value]bool)
	for _, registered := range s.Instances {
		ids[Value(registered.ID)] = true
		if err := charset.Check(registered.Meta); err != nil {
			v.garbled = fmt.Errorf("the metadata of instance %q of service %q: %w", registered.ID, name, err)
		}
		if in, ok := newInstance(registered); !ok {
			v.warnings[fmt.Sprintf("skipping instance %q of service %q: address %.300q is not HOST:PORT", registered.ID, name, registered.Addr)] = true
		} else if registered.State == discovery.Up {
			up = append(up, in)
		}
	}
	if v.services[name] == nil && len(up) > 0 {
		v.services[name] = &lastSeen{}
	}
	if last := v.services[name]; last != nil {
		last.update(up, ids, time.Now())
	}
	if len(up) == 0 {
		up = v.kept(name)
	}
	v.instances[name] = up
	return up, nil
}

// kept returns the last instances of a service that has none, for KeepLost.
func (v *view) kept(name string) []Instance {
	last := v.services[name]
	if last != nil && !time.Now().Before(last.Lost.Add(v.conf.KeepLost)) {
		last.Instances = nil
	}
	if last == nil || len(last.Instances) == 0 {
		return []Instance{}
	}
	v.warnings[fmt.Sprintf("service %q has no instance that is up; keeping its last ones for %v", name, v.conf.KeepLost)] = true
	v.renderAgainAt(last.Lost.Add(v.conf.KeepLost))
	v.hasLost = true
	return last.Instances
}

// namedService is service for a name that the template gives, which may be a typo.
func (v *view) namedService(ctx context.Context, name string) ([]Instance, error) {
	instances, err := v.service(ctx, name)
	v.named[name] = true
	if err == nil && v.services[name] == nil {
		v.warnings[fmt.Sprintf("service %q was never seen, and is rendered without instances; latchkey service list shows the names", name)] = true
	}
	return instances, err
}

// serviceNames returns the names for which service returns an instance, so that a block for each is never empty.
func (v *view) serviceNames(ctx context.Context, prefix string) ([]Value, error) {
	names, err := discovery.Services(ctx, v.conf.Client, prefix)
	if err != nil {
		return nil, err
	}
	v.read[dependency{prefix, newServices}] = true
	for name := range v.services {
		if strings.HasPrefix(name, prefix) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	values := []Value{}
	for _, name := range slices.Compact(names) {
		instances, err := v.service(ctx, name)
		if err != nil {
			return nil, err
		}
		if len(instances) > 0 {
			values = append(values, Value(name))
		}
	}
	return values, nil
}

// key returns a key's value. A missing key without a fallback is an error.
func (v *view) key(ctx context.Context, key string, fallback []string) (string, error) {
	v.read[dependency{key, oneKey}] = true
	kv, err := v.conf.Client.GetOne(ctx, key)
	if errors.Is(err, client.ErrNotFound) && len(fallback) > 0 {
		return fallback[0], nil
	}
	return string(kv.Value), err
}

// leader returns the value of an election's leader, or nothing during a vacancy.
func (v *view) leader(ctx context.Context, name string) (Value, error) {
	ctx, cancel := context.WithTimeout(ctx, v.conf.Timeout)
	defer cancel()
	v.read[dependency{name + "/", allKeys}] = true
	leader, err := election.New[string](v.conf.Client, name).Leader(ctx)
	if leader.Vacant {
		return "", nil
	}
	v.leaders[name] = Value(leader.Value)
	return v.leaders[name], err
}
