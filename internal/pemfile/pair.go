package pemfile

import (
	"crypto/tls"
	"fmt"
	"slices"
)

// Pair is a certificate chain with its key, and the problems of the two files.
type Pair struct {
	Certificate               tls.Certificate
	CertProblems, KeyProblems Problems
}

// PairError says which of the two files is unusable.
type PairError struct {
	InKey bool
	Err   error
}

func (e *PairError) Error() string {
	if e.InKey {
		return "the key file: " + e.Err.Error()
	}
	return "the certificate file: " + e.Err.Error()
}

func (e *PairError) Unwrap() error { return e.Err }

// KeyPair is [tls.X509KeyPair] for parsed files. It uses the first key that matches the certificate. Its error is a
// [*PairError], which calls the certificate's file certName.
func KeyPair(certName string, certFile, keyFile File) (Pair, error) {
	chain, certProblems, err := certFile.chain()
	if err != nil {
		return Pair{}, &PairError{Err: err}
	}
	keys := slices.DeleteFunc(slices.Clone(keyFile.Blocks), func(b Block) bool { return !PrivateKey.labels(b) })
	if len(keys) == 0 {
		return Pair{}, &PairError{InKey: true, Err: keyFile.Damaged.Explain(PrivateKey.errNone())}
	}
	var mismatch error
	for _, key := range keys {
		certificate, err := join(chain, key)
		if err == nil {
			return Pair{certificate, certProblems, slices.Concat(keyFile.Damaged, unusedKeys(keys, key))}, nil
		}
		if mismatch == nil {
			mismatch = err
		}
	}
	if slices.ContainsFunc(keys, Block.isEncrypted) {
		return Pair{}, &PairError{InKey: true, Err: keyFile.Damaged.Explain(errEncrypted)}
	}
	err = certProblems.Explain(fmt.Errorf("it does not match the certificate %s", certName))
	return Pair{}, &PairError{InKey: true, Err: keyFile.Damaged.Explain(fmt.Errorf("%w: %w", err, mismatch))}
}

func join(chain []Block, key Block) (tls.Certificate, error) {
	var chainPEM []byte
	for _, b := range chain {
		chainPEM = append(chainPEM, b.encode()...)
	}
	return tls.X509KeyPair(chainPEM, key.encode())
}
