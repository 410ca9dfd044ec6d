package commands

import (
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/trust"
)

// signCSR signs a certificate request as an external CA would.
func signCSR(t *testing.T, request string) (signed string) {
	t.Helper()
	text, err := os.ReadFile(request)
	if err != nil {
		t.Fatal(err)
	}
	block, _ := pem.Decode(text)
	csr, err := x509.ParseCertificateRequest(block.Bytes)
	if err != nil {
		t.Fatal(err)
	}
	key, err := trust.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	ca := &x509.Certificate{Subject: pkix.Name{CommonName: "Example Root"}, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}
	below := &x509.Certificate{
		Subject: csr.Subject, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(5, 0, 0),
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, below, ca, csr.PublicKey, key)
	if err != nil {
		t.Fatal(err)
	}
	signed = filepath.Join(t.TempDir(), "answer.pem")
	if err := os.WriteFile(signed, trust.EncodeCertificates(der), 0o600); err != nil {
		t.Fatal(err)
	}
	return signed
}

// An external CA signs the cluster's CA before any node runs.
func TestExternalCA(t *testing.T) {
	dir := t.TempDir()
	must(t, "ca", "init", "--out", dir, "--csr")
	if _, err := os.Stat(filepath.Join(dir, authorityFile)); err == nil {
		t.Error("the CA file was written before the certificate was signed")
	}
	signed := signCSR(t, filepath.Join(dir, requestFile))
	other := t.TempDir()
	must(t, "ca", "init", "--out", other, "--csr")
	for _, c := range []struct{ out, file, want string }{
		{other, signed, "invalid cluster CA"}, // the certificate was issued for another request
		{dir, filepath.Join(dir, "none"), "no such file"},
		{t.TempDir(), signed, "run with --csr first"},
	} {
		if r := meshkv(t, "ca", "init", "--out", c.out, "--signed", c.file); r.code != codeUsage || !strings.Contains(r.stderr, c.want) {
			t.Errorf("got %+v, want %q", r, c.want)
		}
	}
	must(t, "ca", "init", "--out", dir, "--signed", signed)
	text, err := os.ReadFile(filepath.Join(dir, authorityFile))
	if err != nil {
		t.Fatal(err)
	}
	authority, err := trust.ParseAuthority(text)
	if err != nil || authority.Certificate().Issuer.CommonName != "Example Root" {
		t.Fatalf("got %v, %v", authority, err)
	}
	token, err := os.ReadFile(filepath.Join(dir, joinTokenFile))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := authority.CheckJoinToken(strings.TrimSpace(string(token)), 0, time.Now()); err != nil {
		t.Errorf("the join token: %v", err)
	}
	if _, err := os.Stat(filepath.Join(dir, unsignedFile)); err == nil {
		t.Errorf("%s is left", unsignedFile)
	}
}

// "ca rotate" replaces the CA through a server's socket.
func TestRotate(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		one := bed.startSecured("host-1")
		if r := bed.meshkv("ca", "rotate", "--renew", "--finish", "--addr", one.socket()); r.code != codeUsage {
			t.Errorf("both steps: got %+v", r)
		}
		if r := bed.meshkv("ca", "rotate", "--finish", "--addr", one.socket()); r.code != codeConflict || !strings.Contains(r.stderr, "--renew") {
			t.Errorf("nothing to finish: got %+v", r)
		}
		bed.must("ca", "rotate", "--renew", "--addr", one.socket())
		if r := bed.meshkv("ca", "rotate", "--renew", "--addr", one.socket()); r.code != codeConflict || !strings.Contains(r.stderr, "--finish") {
			t.Errorf("twice: got %+v", r)
		}
		nodetest.Await(t, "the rotation can be finished", func() bool {
			return bed.meshkv("ca", "rotate", "--finish", "--addr", one.socket()).code == codeOK
		})
		two := bed.newAgent("host-2", one.joinLine())
		two.start().awaitAlive(2)

		ca, err := trust.ParseAuthority([]byte(bed.must("ca", "export", "--data-dir", one.dir)))
		if err != nil || len(ca.Chain()) != 2 {
			t.Errorf("ca export: got %v, %v, want the new CA", ca, err)
		}
		if r := bed.meshkv("ca", "export", "--data-dir", two.dir); r.code != codeNotFound || r.stdout != "" {
			t.Errorf("ca export on a plain member: got %+v", r)
		}
	})
}

func TestNodeThatHasMissedRotationSaysSo(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		one := bed.startSecured("host-1")
		two := bed.newAgent("host-2", one.joinLine())
		two.start().awaitAlive(2)
		nodetest.Settle(10 * time.Second)
		two.stop()
		one.awaitStatus("host-2", client.MemberFailed)
		bed.must("ca", "rotate", "--renew", "--addr", one.socket())
		nodetest.Settle(10 * time.Second)
		bed.meshkv("ca", "rotate", "--finish", "--addr", one.socket()).expect(t, codeOK, "new certificate already: host-2")
		two.start()
		nodetest.Settle(time.Minute)
		bed.meshkv("doctor", "--addr", two.socket()).expect(t, codeError, "CA was rotated while host-2 was down")
	})
}

func TestServerWithoutCAKeySaysSo(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		a := bed.startSecured("host-1")
		a.stop()
		if err := os.Remove(filepath.Join(a.dir, "security", authorityFile)); err != nil {
			t.Fatal(err)
		}
		a.start()
		if r := bed.meshkv("join-token", "--addr", a.socket()); r.code != codeDenied || !strings.Contains(r.stderr, "copy security/authority.pem") {
			t.Errorf("got %+v, want code %d and advice to copy the key", r, codeDenied)
		}
	})
}
