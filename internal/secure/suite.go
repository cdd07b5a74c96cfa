package secure

import (
	"crypto/tls"
	"fmt"
	"slices"
	"strings"
)

// versionNames are the versions that can be asked for; "" is no bound.
var versionNames = map[string]uint16{"": 0, "TLS1.2": tls.VersionTLS12, "TLS1.3": tls.VersionTLS13}

// versions reads the bounds. What is not given is TLS 1.2 and no bound.
func versions(least, most string) (lo, hi uint16, err error) {
	for _, v := range [][2]string{{"tls-min-version", least}, {"tls-max-version", most}} {
		if _, ok := versionNames[v[1]]; !ok {
			return 0, 0, fmt.Errorf("%s: unexpected TLS version %q (must be one of: TLS1.2, TLS1.3)", v[0], v[1])
		}
	}
	lo, hi = max(versionNames[least], tls.VersionTLS12), versionNames[most]
	if hi != 0 && lo > hi {
		return 0, 0, fmt.Errorf("tls-min-version %s is above tls-max-version %s", tls.VersionName(lo), tls.VersionName(hi))
	}
	return lo, hi, nil
}

// suites reads the names of cipher suites; nil if there is none.
func suites(names []string) (ids []uint16, _ error) {
	known := slices.Concat(tls.CipherSuites(), tls.InsecureCipherSuites())
	for _, name := range names {
		i := slices.IndexFunc(known, func(s *tls.CipherSuite) bool { // etcd also has the ChaCha20 suites' old names
			return s.Name == name || strings.HasSuffix(name, "_WITH_CHACHA20_POLY1305") && s.Name == name+"_SHA256"
		})
		if i < 0 {
			return nil, fmt.Errorf("cipher-suites: unexpected TLS cipher suite %q, did you mean %s?", name, nearestSuite(name))
		}
		ids = append(ids, known[i].ID)
	}
	return ids, nil
}

// nearestSuite is the good suite that has most of its words in common with name, and the fewest others.
func nearestSuite(name string) string {
	words := strings.FieldsFunc(strings.ToUpper(name), func(r rune) bool { return r == '_' || r == '-' })
	best, most := "", -len(words)-100
	for _, s := range tls.CipherSuites() {
		theirs := strings.Split(s.Name, "_")
		score := -len(theirs)
		for _, w := range words {
			if slices.Contains(theirs, w) {
				score += 3
			}
		}
		if score > most {
			best, most = s.Name, score
		}
	}
	return best
}
