package trust

import (
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"
)

var secretTestTime = time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)

func TestCheckSecret(t *testing.T) {
	for secret, want := range map[string]string{
		"9b2f6c1e-47d3-4a85-b0e9-5c7d81f3a624":   "",
		"9B2F6C1E-47D3-4A85-B0E9-5C7D81F3A624":   "",
		"9b2f6c1e-47d3-0a85-30e9-5c7d81f3a624":   "", // Consul sets no version bits
		"9b2f6c1e-47d3-1a85-b0e9-5c7d81f3a624":   "", // version 1 by chance, in the year 3987
		"00000000-0000-0000-0000-000000000000":   "not look random",
		"00000000-0000-0000-0000-000000000002":   "not look random", // Consul's anonymous token
		"11111111-2222-4333-8444-555555555555":   "not look random",
		"12345678-1234-4234-8234-123456789012":   "not look random",
		"01234567-89ab-cdef-0123-456789abcdef":   "not look random",
		"00112233-4455-6677-8899-aabbccddeeff":   "not look random",
		"deadbeef-dead-beef-dead-beefdeadbeef":   "not look random",
		"my-secret-token-for-production-2024":    "64 to 512",
		"MySuperSecretConsulTokenForProduction1": "64 to 512",
		strings.Repeat("secret", 11):             "not look random",
		NewAccessToken(KeyHash{}).Text()[1:]:     "64 to 512",
		"45a3bd52-07c7-47a4-52fd-0745e0cfe967":   "example",
		"550E8400-E29B-41D4-A716-446655440000":   "example",
		"c232ab00-9414-11ec-b3c8-9f6bdeced846":   "time-based",
		"017f22e2-79b0-7cc3-98c4-dc0c0c07398f":   "time-based",
		"9b2f6c1e-47d3-4a85-b0e9-5c7d81f3":       "32 hex digits",
		"anonymous":                              "64 to 512",
		strings.Repeat("-", 40):                  "32 hex digits",
		strings.Repeat("x", 513):                 "64 to 512",
		"SecretID: 9b2f6c1e47d34a85b0e95c7d81":   "one word",
		NewAccessToken(KeyHash{}).Text():         "meshkv has generated",
	} {
		err := CheckSecret(secret, secretTestTime)
		if got := fmt.Sprint(err); (err == nil) != (want == "") || !strings.Contains(got, want) || strings.Contains(got, secret) {
			t.Errorf("%q: got %v, want %q", secret, err, want)
		}
	}
}

func TestRandomSecretsPass(t *testing.T) {
	random := rand.NewChaCha8([32]byte{})
	const n = 50_000
	refused := map[string]int{}
	for range n {
		var b [64]byte
		_, _ = random.Read(b[:])
		uuid := func() string { return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:16]) }
		secrets := map[string]string{"Consul": uuid(), "hex": fmt.Sprintf("%x", b[:32]), "base64": base64.StdEncoding.EncodeToString(b[:48])}
		letters := b
		for i := range letters {
			letters[i] = 'a' + letters[i]%26
		}
		secrets["base32"], secrets["lower case"] = tokenEncoding.EncodeToString(b[:40]), string(letters[:])
		b[6], b[8] = b[6]&0x0f|0x40, b[8]&0x3f|0x80
		secrets["version 4"] = uuid()
		for kind, secret := range secrets {
			if CheckSecret(secret, secretTestTime) != nil {
				refused[kind]++
			}
		}
	}
	if refused["Consul"] > n/5000 || refused["hex"]+refused["base64"]+refused["base32"]+refused["lower case"]+refused["version 4"] > 0 {
		t.Errorf("refused %v of %d random secrets of each kind", refused, n)
	}
}
