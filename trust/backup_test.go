package trust

import (
	"bytes"
	"errors"
	"slices"
	"testing"
	"time"
)

func TestBackupHoldsNoSecrets(t *testing.T) {
	now := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	a, err := NewAuthority(1, now)
	if err != nil {
		t.Fatal(err)
	}
	store := NewStore(a.Certificate())
	packets, err1 := store.Change(a, Statement{About: AboutPackets}, now)
	revocation, err2 := store.Revoke(a, AboutNode, "n1", now)
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}
	if _, err := store.Merge(packets, revocation); err != nil {
		t.Fatal(err)
	}
	data := AppendRecords(nil, store.Backup())
	if bytes.Contains(data, packets.secret[:]) || bytes.Contains(data, revocation.secret[:]) {
		t.Error("the backup contains a packet secret")
	}
	saved, err := ParseRecords(data)
	if err != nil || len(saved) != 1 {
		t.Fatalf("the backup has %v, %v; want only the revocation", saved, err)
	}
	if r, _, err := store.Reissue(a, saved[0]); r != nil || err != nil {
		t.Errorf("a record that the store has was reissued: %v, %v", r, err)
	}

	fresh := NewStore(a.Certificate())
	r, own, err := fresh.Reissue(a, saved[0])
	if err != nil || !own || r.Version != revocation.Version || *r.secret == *revocation.secret {
		t.Fatalf("Reissue = %v, %v, %v; want the same version with a new secret", r, own, err)
	}
	if _, err := fresh.Merge(r); err != nil || fresh.Revocations(AboutNode, "n1") != 1 {
		t.Errorf("the reissued revocation does not count: %v", err)
	}
	if _, _, err := fresh.Reissue(a, packets.Proof()); !errors.Is(err, ErrRecord) {
		t.Errorf("a packet record: got %v, want ErrRecord", err)
	}
	forged := *saved[0]
	forged.signature = packets.signature
	if _, _, err := NewStore(a.Certificate()).Reissue(a, &forged); !errors.Is(err, ErrSignature) {
		t.Errorf("a wrong signature: got %v, want ErrSignature", err)
	}
}

// An access token survives a routine rotation between the backup and the restore, but not a theft.
func TestRestoreAfterRotation(t *testing.T) {
	now := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	first, err := NewAuthority(1, now)
	if err != nil {
		t.Fatal(err)
	}
	saved, err := NewStore(first.Certificate()).Change(first, Statement{About: AboutClient, Name: "web", Credentials: []Credential{{Secret: Fingerprint{1}}}}, now)
	if err != nil {
		t.Fatal(err)
	}
	for _, thefts := range [][]bool{{false}, {false, false}, {true}, {true, false}, {false, true}} {
		a := first
		for _, apart := range thefts {
			if a, err = a.Successor(now, apart); err != nil {
				t.Fatal(err)
			}
		}
		r, own, err := NewStore(a.Certificate()).Reissue(a, saved.Proof())
		if want := !slices.Contains(thefts, true); err != nil || own != want || (len(r.Credentials) > 0) != want {
			t.Errorf("thefts %v: got %v, %v, %v; want the token to be kept: %v", thefts, r, own, err, want)
		}
	}
}

// A later backup corrects an earlier one, even if a routine rotation has followed both.
func TestSecondRestoreAfterRotationRemovesToken(t *testing.T) {
	now := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	first, err := NewAuthority(1, now)
	if err != nil {
		t.Fatal(err)
	}
	next, err := first.Successor(now, false)
	if err != nil {
		t.Fatal(err)
	}
	lost, rebuilt := NewStore(first.Certificate()), NewStore(next.Certificate())
	for _, credentials := range [][]Credential{{{Secret: Fingerprint{1}}}, nil} {
		saved, err := lost.Change(first, Statement{About: AboutClient, Name: "web", Credentials: credentials}, now)
		if err != nil {
			t.Fatal(err)
		}
		restored, _, err := rebuilt.Reissue(next, saved.Proof())
		if err != nil || restored == nil {
			t.Fatalf("restore %v: got %v, %v; want a record", saved, restored, err)
		}
		_, errLost := lost.Merge(saved)
		_, errRebuilt := rebuilt.Merge(restored)
		if err := errors.Join(errLost, errRebuilt); err != nil {
			t.Fatal(err)
		}
		if _, valid := rebuilt.ClientWith(Fingerprint{1}, now); valid != (credentials != nil) {
			t.Errorf("after a backup with the credentials %v, the token is valid: %v", credentials, valid)
		}
	}
}
