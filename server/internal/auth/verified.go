package auth

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"sync"
)

// verifiedMax limits the passwords that are remembered. One more clears them all.
const verifiedMax = 10_000

// verified remembers which password has matched a stored hash, so that all processes of one user cost one bcrypt
// comparison together. They log in at the same moment after a restart, and must succeed before their leases expire.
// A password is kept as an HMAC whose key exists only in this process. It is safe for concurrent use.
type verified struct {
	key []byte

	mu   sync.Mutex        // protects macs
	macs map[string][]byte // by stored hash, which changes with every new password
}

func newVerified() *verified {
	return &verified{key: []byte(rand.Text()), macs: make(map[string][]byte)}
}

// matches reports whether compare accepts the password, or has done so before. A wrong password is always compared.
func (v *verified) matches(hash []byte, password string, compare func(hash, password []byte) error) bool {
	h := hmac.New(sha256.New, v.key)
	h.Write(hash)
	h.Write([]byte(password))
	mac := h.Sum(nil)

	v.mu.Lock()
	known := v.macs[string(hash)]
	v.mu.Unlock()
	if hmac.Equal(known, mac) {
		return true
	}
	if compare(hash, []byte(password)) != nil {
		return false
	}

	v.mu.Lock()
	defer v.mu.Unlock()
	if len(v.macs) >= verifiedMax {
		clear(v.macs)
	}
	v.macs[string(hash)] = mac
	return true
}
