package render

import (
	"bytes"
	"fmt"
)

// warnOfMisprints reports text in the result that the template's author is unlikely to want.
func (v *view) warnOfMisprints() {
	if bytes.Contains(v.text, []byte("<no value>")) {
		v.warnings[`the result contains "<no value>"; a field such as .Addr exists only inside range or with`] = true
	}
	if !bytes.ContainsRune(v.text, '%') {
		return
	}
	for name, leader := range v.leaders {
		v.warnIfEncoded("election", name, leader)
		for _, field := range fields([]byte(leader)) {
			v.warnIfEncoded("election", name, field)
		}
	}
	for name, instances := range v.instances {
		for _, in := range instances {
			v.warnIfEncoded("service", name, in.Zone)
			v.warnIfEncoded("service", name, in.Version)
			for _, field := range in.Meta {
				v.warnIfEncoded("service", name, field)
			}
		}
	}
}

// warnIfEncoded omits the value from its warning, because that may have a password.
func (v *view) warnIfEncoded(kind, name string, value Value) {
	if printed := value.String(); printed != string(value) && bytes.Contains(v.text, []byte(printed)) {
		v.warnings[fmt.Sprintf("a value of %s %q is printed percent-encoded; quote, shquote or raw keeps its characters", kind, name)] = true
	}
}
