package vault

import (
	"fmt"
	"path/filepath"
	"slices"

	"github.com/meshkv/meshkv/trust"
)

// Succeed starts a CA rotation. This server signs with the new CA from now on, and all
// nodes trust both CAs until Finish is called. Set apart if the old CA's key may have
// been stolen. A server whose CA was replaced for that reason can replace it again.
func (v *Vault) Succeed(apart bool) error {
	v.writeMu.Lock()
	defer v.writeMu.Unlock()
	old := v.authority
	if old == nil && apart {
		old = v.replaced
	}
	if old == nil {
		return ErrNoAuthority
	}
	if err := old.CheckClock(v.clock()); err != nil {
		return err
	}
	next, err := old.Successor(v.Now(), apart)
	if err != nil {
		return err
	}
	records, err := v.store.Succeed(old, next, v.Now())
	if err != nil {
		return err
	}
	all := trust.NewStore(v.Identity().Authority())
	if _, err := all.Merge(slices.Concat(v.store.Records(), records)...); err != nil {
		return err
	}
	text, err := next.Encode()
	// Save the new key before any peer learns of the new CA. Save the records too:
	// after a crash, recoverSuccessor keeps the new key only if the saved records
	// mention its CA.
	if err == nil {
		err = v.files.write(successorFile, text)
	}
	if err == nil {
		err = v.files.write(recordsFile, trust.AppendRecords(nil, all.Records()))
	}
	if err != nil {
		return fmt.Errorf("save the new CA: %w", err)
	}
	if _, err := v.merge(records, next); err != nil {
		return err
	}
	return v.files.promoteSuccessor(text)
}

// Finish completes a CA rotation by retiring every CA except this server's. It reports
// whether there was one to retire.
func (v *Vault) Finish() (ended bool, err error) {
	v.writeMu.Lock()
	defer v.writeMu.Unlock()
	if v.authority == nil {
		return false, ErrNoAuthority
	}
	records, err := v.store.Finish(v.authority, v.Now())
	if err != nil || len(records) == 0 {
		return false, err
	}
	_, err = v.merge(records, nil)
	return true, err
}

// recoverSuccessor recovers from a crash during Succeed. If the saved records contain
// the new CA's certificate, peers may already know that CA, so recoverSuccessor
// completes the switch to it. Otherwise it discards the new key.
func (v *Vault) recoverSuccessor() error {
	text, err := v.files.read(successorFile)
	if err != nil || text == nil {
		return err
	}
	next, err := trust.ParseAuthority(text)
	if err != nil {
		return fmt.Errorf("%s: %w", filepath.Join(string(v.files), successorFile), err)
	}
	for _, a := range v.store.Authorities() {
		if trust.HashOf(a) == next.Hash {
			v.authority = next
			return v.files.promoteSuccessor(text)
		}
	}
	return v.files.mark(successorFile, false)
}
