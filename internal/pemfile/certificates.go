package pemfile

import (
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
)

var errNoCertificate = errors.New("it holds no certificate in PEM")

// certificates returns the blocks with the standard label of a certificate, and the problems of the file.
//
// A certificate under one of OpenSSL's labels is reported and not used, as crypto/x509 does not use it. A TRUSTED
// CERTIFICATE may even carry the instruction to reject it.
func (f File) certificates() ([]Block, Problems) {
	problems := slices.Clone(f.Damaged)
	for _, b := range f.Blocks {
		if b.Label == "TRUSTED CERTIFICATE" || b.Label == "X509 CERTIFICATE" {
			problems = append(problems, b.problem("only the label CERTIFICATE is read (openssl x509 converts the block)"))
		}
	}
	return f.WithLabel("CERTIFICATE"), problems
}

func (b Block) unparsable(err error) Problem { return b.problem("it cannot be parsed: " + err.Error()) }

// Roots returns the CAs that a client trusts, which may be none. Like [x509.CertPool.AppendCertsFromPEM], it leaves out a
// certificate that has headers or cannot be parsed.
func (f File) Roots() ([]*x509.Certificate, Problems) {
	blocks, problems := f.certificates()
	var roots []*x509.Certificate
	for _, b := range blocks {
		c, err := x509.ParseCertificate(b.Bytes)
		switch {
		case err != nil:
			problems = append(problems, b.unparsable(err))
		case len(b.headers) > 0:
			problems = append(problems, b.problem("it has headers, which a certificate must not have"))
		default:
			roots = append(roots, c)
		}
	}
	return roots, problems
}

// Authorities returns the CAs that a member trusts, which are at least one. Unlike [File.Roots], it ignores headers, and
// fails if a certificate cannot be parsed, so that a running member keeps the CAs that it has.
func (f File) Authorities() ([]*x509.Certificate, Problems, error) {
	blocks, problems := f.certificates()
	var authorities []*x509.Certificate
	for _, b := range blocks {
		c, err := x509.ParseCertificate(b.Bytes)
		if err != nil {
			problems = append(problems, b.unparsable(err))
			return nil, nil, problems.Explain(errors.New("it holds an invalid certificate"))
		}
		authorities = append(authorities, c)
	}
	if len(authorities) == 0 {
		return nil, nil, problems.Explain(errNoCertificate)
	}
	return authorities, problems, nil
}

// chain returns the certificates to present, of which the first can be parsed. A later one that cannot be parsed is
// reported and stays, because the TLS library of the other side may accept it.
func (f File) chain() ([]Block, Problems, error) {
	blocks, problems := f.certificates()
	var chain []Block
	for _, b := range blocks {
		_, err := x509.ParseCertificate(b.Bytes)
		switch {
		case err == nil:
			chain = append(chain, b)
		case len(chain) == 0:
			problems = append(problems, b.unparsable(err))
			return nil, nil, problems.Explain(errors.New("its first certificate is invalid"))
		default:
			problems = append(problems, b.problem("it is sent, but the other side may refuse it: "+err.Error()))
			chain = append(chain, b)
		}
	}
	if len(chain) > 0 {
		return chain, problems, nil
	}
	if slices.ContainsFunc(f.Blocks, PrivateKey.labels) {
		return nil, nil, problems.Explain(fmt.Errorf("%w, but a private key: the two files may be swapped", errNoCertificate))
	}
	return nil, nil, problems.Explain(errNoCertificate)
}
