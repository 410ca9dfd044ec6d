package startup

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/trust/vault"
)

// TLSConfig returns the configuration for a secured node that has the valid certificate in v.
//
// If v is nil, the configuration has a self-signed certificate, which suffices for probes that
// verify nothing, such as the kubelet's. meshkv's own clients would conclude from it that the
// node belongs to another cluster, and give up. They offer only TLS 1.3, so such a handshake
// fails before the certificate is sent, and they retry.
func TLSConfig(v *vault.Vault) *tls.Config {
	if v != nil {
		config := v.Identity().Serve(v.Now)
		config.MinVersion = tls.VersionTLS12
		return config
	}
	certificate := sync.OnceValues(selfSigned)
	return &tls.Config{GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		if !slices.Contains(hello.SupportedVersions, tls.VersionTLS12) {
			return nil, errors.New("the node has no certificate yet")
		}
		return certificate()
	}}
}

func selfSigned() (*tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("generate a key: %w", err)
	}
	now := time.Now()
	template := &x509.Certificate{Subject: pkix.Name{CommonName: "meshkv node without a certificate yet"}, NotBefore: now, NotAfter: now.Add(24 * time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, err
}
