package startup

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/internal/base/nowait"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/trust/vault"
)

// tls12Suites are the cipher suites for clients that lack TLS 1.3, such as older Java
// versions. All have forward secrecy and authenticated encryption. Nodes always use
// TLS 1.3 with each other.
var tls12Suites = []uint16{
	tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
}

// AllowTLS12 sets the versions and cipher suites that clients may use, and returns config. They are
// the same during and after the start, because the node takes over the connections that waited.
func AllowTLS12(config *tls.Config) *tls.Config {
	config.MinVersion, config.CipherSuites = tls.VersionTLS12, tls12Suites
	return config
}

// SetVault makes a secured listener present the valid certificate in v. Only the first call has an
// effect, and calls must not overlap. l may be nil.
func (l *Listener) SetVault(v *vault.Vault) {
	if l != nil && l.certified != nil && l.tls == nil {
		l.tls = AllowTLS12(v.Identity().Serve(v.Now))
		close(l.certified)
	}
}

// handshake performs the server's side of a TLS handshake on c.
//
// A node without a certificate presents a self-signed one, which suffices for probes that verify
// nothing, such as the kubelet's. Other clients reject it, and cannot be told from probes yet, so
// all handshakes wait for the real certificate until the port has been open for l.limit.
//
// meshkv's own clients would conclude from a self-signed certificate that the node belongs to
// another cluster, and give up. They offer only TLS 1.3, so such a handshake waits until the
// deadline, and then fails before a certificate is sent.
func (l *Listener) handshake(ctx context.Context, c *replayConn, deadline time.Time) (*nowait.TLS, error) {
	secure := nowait.Server(c, nil, &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		mayBeProbe := slices.Contains(hello.SupportedVersions, tls.VersionTLS12)
		if mayBeProbe {
			deadline = l.opened.Add(l.limit)
		}
		l.await(ctx, c, l.certified, deadline)
		switch {
		case wait.Closed(l.certified):
			return l.tls, nil
		case mayBeProbe:
			return l.selfSigned()
		}
		return nil, errors.New("the node has no certificate yet")
	}})
	return secure, secure.Handshake()
}

func selfSignedConfig() (*tls.Config, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("generate a key: %w", err)
	}
	now := time.Now()
	template := &x509.Certificate{Subject: pkix.Name{CommonName: "meshkv node without a certificate yet"}, NotBefore: now, NotAfter: now.Add(24 * time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	return AllowTLS12(&tls.Config{
		Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}},
		ClientAuth:   tls.RequestClientCert, // it may be the client's credential
	}), err
}
