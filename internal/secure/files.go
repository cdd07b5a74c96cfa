package secure

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/internal/pemfile"
	"github.com/latchkey-go/latchkey/internal/tlsfiles"
)

// fileBytesMax bounds what is read of one file.
const fileBytesMax = 64 << 20

// settleTime is how old a file's time of change must be for it to be trusted: a file may be written twice within what
// the file system can tell apart.
const settleTime = 2 * time.Second

// material is what the files say. It is immutable.
type material struct {
	certificate tls.Certificate
	client      tls.Certificate // to connect with
	authorities *x509.CertPool  // nil: the system's
	caContent   []byte          // the file that authorities came from
	revoked     revocation
	expiry      Expiry
}

// files reads again what has changed.
type files struct {
	settings Settings
	made     bool // the certificate is ours to renew

	mu     sync.Mutex       // protects the rest
	read   map[string]*file // certificates, keys and CAs, by name
	list   listFile
	now    *material
	failed string // the last error that was logged
}

// file is one that was read.
type file struct {
	info    os.FileInfo
	at      time.Time
	content []byte
}

// listFile is the file of revocation lists as last read, and the result of parsing it.
type listFile struct {
	file    *file
	revoked revocation
	err     error
}

func newFiles(s Settings) (*files, error) {
	f := &files{settings: s, made: s.auto(), read: make(map[string]*file)}
	if f.made {
		f.settings.CertFile, f.settings.KeyFile = s.Auto.cert(), s.Auto.key()
	}
	return f, f.refresh()
}

// current is called when a handshake begins.
func (f *files) current() *material {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch err := f.refresh(); {
	case err == nil:
		f.failed = ""
	case err.Error() != f.failed:
		f.failed = err.Error()
		f.settings.Logger.Error("a new certificate, key, CA or revocation list cannot be used; keeping the old one", "err", err)
	}
	return f.now
}

// refresh brings now up to date with the files.
//
//  1. A usable revocation list takes effect whatever state the other files are in.
//  2. No CA is trusted without its revocations. So the other files wait for a usable list, and while the CA file
//     waits, a new list only adds revocations: it may omit those of a CA that is still trusted.
func (f *files) refresh() error {
	listChanged, err := f.readList()
	if err != nil {
		return err
	}
	if listChanged && f.now != nil {
		f.settings.Logger.Info("reloaded the revocation list", "file", f.settings.CRLFile)
	}
	err = f.refreshCertificates()
	if f.now == nil || f.settings.CRLFile == "" {
		return err
	}
	next := *f.now
	switch {
	case err == nil || f.caFileInForce():
		next.revoked = f.list.revoked
	case listChanged:
		next.revoked = next.revoked.union(f.list.revoked)
	}
	f.now = &next
	return err
}

// readList updates list, and reports whether the file's content has changed.
func (f *files) readList() (changed bool, _ error) {
	name := f.settings.CRLFile
	if name == "" {
		return false, nil
	}
	latest, changed, err := reread(name, f.list.file)
	if err != nil {
		f.list = listFile{}
		cause := f.unreadable("crl-file", name, err)
		return false, fmt.Errorf("%w: put the CA's list there, in a file of at most %d MiB that the member's user can read", cause, fileBytesMax>>20)
	}
	f.list.file = latest
	if changed {
		f.list.revoked, f.list.err = f.parseList(latest.content)
	}
	if f.list.err != nil {
		if changed {
			f.failed = "" // log each ignored list, even if its error is that of the last one
		}
		return false, f.unreadable("crl-file", name, f.list.err)
	}
	return changed, nil
}

// parseList parses the file of revocation lists, and warns about its damaged blocks if it is usable.
func (f *files) parseList(content []byte) (revocation, error) {
	if !pemfile.IsPEM(content) {
		return parseRevocation(content, pemfile.File{})
	}
	blocks, err := pemfile.Parse(content)
	if err != nil {
		return nil, err
	}
	revoked, err := parseRevocation(content, blocks)
	if err == nil {
		tlsfiles.Warn(f.settings.Logger, f.settings.CRLFile, blocks, blocks.Damaged)
	}
	return revoked, err
}

// caFileInForce reports whether the trusted CAs are those that the CA file holds now.
func (f *files) caFileInForce() bool {
	if f.settings.TrustedCAFile == "" {
		return true
	}
	latest, _, err := reread(f.settings.TrustedCAFile, nil)
	return err == nil && bytes.Equal(latest.content, f.now.caContent)
}

// refreshCertificates replaces now if a certificate, key or CA has changed and all of them are good. The caller adds
// the revocations.
func (f *files) refreshCertificates() error {
	s := f.settings
	if f.made && (f.now == nil || time.Until(f.now.certificate.Leaf.NotAfter) < renewBefore) {
		if err := s.Auto.renew(s.Logger); err != nil {
			return fmt.Errorf("%sauto-tls: %w", s.Flag, err)
		}
	}
	changed := f.now == nil
	for _, each := range []struct{ flag, name string }{
		{"cert-file", s.CertFile}, {"key-file", s.KeyFile}, {"client-cert-file", s.ClientCertFile},
		{"client-key-file", s.ClientKeyFile}, {"trusted-ca-file", s.TrustedCAFile},
	} {
		if each.name == "" {
			continue
		}
		latest, fresh, err := reread(each.name, f.read[each.name])
		if err != nil {
			clear(f.read) // or what has changed in those before it would be forgotten
			return f.unreadable(each.flag, each.name, err)
		}
		f.read[each.name] = latest
		changed = changed || fresh
	}
	if !changed {
		return nil
	}
	next, err := f.parse()
	if err != nil {
		// What was read does not go together, or not yet: a key may follow its certificate. The next look reads all anew.
		clear(f.read)
		return err
	}
	if ends := next.certificate.Leaf.NotAfter; time.Now().After(ends) {
		s.Logger.Error("the certificate has expired: connections will be refused", "cert", s.CertFile, "expired", ends)
	}
	if f.now != nil {
		s.Logger.Info("reloaded certificates", "cert", s.CertFile, "expires", next.certificate.Leaf.NotAfter)
	}
	f.now = next
	return nil
}

// reread reads a file unless it is known to equal old, which may be nil, and reports whether its content differs.
func reread(name string, old *file) (latest *file, changed bool, _ error) {
	info, err := os.Stat(name)
	if err != nil {
		return nil, false, err
	}
	if old != nil && os.SameFile(old.info, info) && old.info.ModTime().Equal(info.ModTime()) && old.info.Size() == info.Size() &&
		old.at.Sub(info.ModTime()) > settleTime {
		return old, false, nil
	}
	if info.Size() > fileBytesMax {
		return nil, false, errors.New("it is too large")
	}
	at := time.Now()
	content, err := os.ReadFile(name)
	if err != nil {
		return nil, false, err
	}
	changed = old == nil || !bytes.Equal(old.content, content)
	return &file{info: info, at: at, content: content}, changed, nil
}

// unreadable names the setting that names the file. flag is its name for members, without their "peer-".
func (f *files) unreadable(flag, name string, err error) error {
	if f.settings.Flag == "" && flag == "crl-file" {
		flag = "client-crl-file"
	}
	if path, ok := errors.AsType[*os.PathError](err); ok {
		err = path.Err
	}
	return fmt.Errorf("%s: %s: %w", f.settings.name(flag), name, err)
}

func (f *files) content(name string) []byte { return f.read[name].content }

func (f *files) parse() (*material, error) {
	s := f.settings
	m := &material{}
	var err error
	if m.certificate, err = f.pair("", s.CertFile, s.KeyFile); err != nil {
		return nil, err
	}
	m.client, m.expiry.Certificate = m.certificate, chainExpiry(m.certificate)
	if s.ClientCertFile != "" {
		if m.client, err = f.pair("client-", s.ClientCertFile, s.ClientKeyFile); err != nil {
			return nil, err
		}
		m.expiry.ClientCertificate = chainExpiry(m.client)
	}
	if s.TrustedCAFile != "" {
		m.caContent = f.content(s.TrustedCAFile)
		caFile, err := pemfile.Parse(m.caContent)
		if err != nil {
			return nil, f.unreadable("trusted-ca-file", s.TrustedCAFile, err)
		}
		list, problems, err := caFile.Authorities()
		if err != nil {
			return nil, f.unreadable("trusted-ca-file", s.TrustedCAFile, err)
		}
		tlsfiles.Warn(s.Logger, s.TrustedCAFile, caFile, problems)
		m.authorities, m.expiry.CA = x509.NewCertPool(), authoritiesExpiry(list)
		for _, c := range list {
			m.authorities.AddCert(c)
		}
	}
	return m, nil
}

func (f *files) pair(which, cert, key string) (tls.Certificate, error) {
	c, err := tlsfiles.ParsePair(f.settings.Logger, cert, f.content(cert), key, f.content(key))
	unusable, ok := errors.AsType[*pemfile.PairError](err)
	switch {
	case !ok:
		return c, err
	case unusable.InKey:
		return c, f.unreadable(which+"key-file", key, unusable.Err)
	}
	return c, f.unreadable(which+"cert-file", cert, unusable.Err)
}
