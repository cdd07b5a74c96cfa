package pemfile

import (
	"bytes"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// KeyKind is the half of a key pair that is wanted.
type KeyKind string

// A certificate counts as a public key.
const (
	PrivateKey KeyKind = "PRIVATE KEY"
	PublicKey  KeyKind = "PUBLIC KEY"
)

// labels reports whether the label of b is one of this kind, with any algorithm.
func (k KeyKind) labels(b Block) bool {
	return strings.HasSuffix(b.Label, string(k)) || k == PublicKey && b.Label == "CERTIFICATE"
}

func (k KeyKind) errNone() error {
	return fmt.Errorf("it holds no %s in PEM", strings.ToLower(string(k)))
}

var errEncrypted = errors.New("the key is encrypted (openssl pkey removes the passphrase)")

func (b Block) isEncrypted() bool {
	return strings.Contains(b.Label+strings.Join(b.headers, "\n"), "ENCRYPTED")
}

// Key returns the first key of a kind. parse gets one block as PEM. A block that parse accepts is a key under any label.
func Key[K any](f File, kind KeyKind, parse func([]byte) (K, error)) (K, Problems, error) {
	var none K
	keys := slices.DeleteFunc(slices.Clone(f.Blocks), func(b Block) bool {
		if kind.labels(b) {
			return false
		}
		_, err := parse(b.encode())
		return err != nil
	})
	if len(keys) == 0 {
		return none, nil, f.Damaged.Explain(kind.errNone())
	}
	first := keys[0]
	key, err := parse(first.encode())
	if err != nil {
		if first.isEncrypted() {
			err = errEncrypted
		}
		return none, nil, f.Damaged.Explain(fmt.Errorf("the key at line %d: %w", first.Line, err))
	}
	return key, slices.Concat(f.Damaged, unusedKeys(keys, first)), nil
}

// unusedKeys reports the keys that differ from used. The issuers that follow a certificate are no such keys.
func unusedKeys(keys []Block, used Block) Problems {
	var problems Problems
	for i, b := range keys {
		isIssuer := b.Line > used.Line && issued(b, keys[i-1])
		if !isIssuer && !bytes.Equal(b.Bytes, used.Bytes) {
			problems = append(problems, b.problem(fmt.Sprintf("it is not used, because the key at line %d is", used.Line)))
		}
	}
	return problems
}

// issued reports whether both blocks are certificates, and the first has signed the second.
func issued(issuer, subject Block) bool {
	parent, err := x509.ParseCertificate(issuer.Bytes)
	if err != nil {
		return false
	}
	child, err := x509.ParseCertificate(subject.Bytes)
	return err == nil && child.CheckSignatureFrom(parent) == nil
}
