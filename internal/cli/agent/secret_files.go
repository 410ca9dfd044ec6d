package agent

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"strconv"

	"github.com/meshkv/meshkv/internal/base/textfile"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/format/display"
)

// exposedSecrets returns a warning for each of the agent's files that contains a secret and is readable by all users. config is the
// path of the configuration file, or empty.
func exposedSecrets(config string, s *Settings) (warnings []string) {
	agent, _, ok := fileOwner(s.DataDir) // the service runs as the owner of its data, even if root runs this check
	if !ok {
		agent = os.Geteuid()
	}
	if mode, exposed := worldReadable(config); exposed {
		if text, err := textfile.ReadFile(config); err == nil && display.ContainsToken(text) {
			warnings = append(warnings, exposedWarning(config, "a join token", mode, agent))
		}
	}
	if mode, exposed := worldReadable(s.Authority); exposed {
		warnings = append(warnings, exposedWarning(s.Authority, "the private key of the CA", mode, agent))
	}
	return warnings
}

// checkAuthorityAccess returns an error with advice if the agent lacks permission to
// read the CA file (--authority) after switching from root to the user uid. Other
// problems with that file are reported when the node starts.
func checkAuthorityAccess(s *Settings, uid int, readFile func(string) ([]byte, error)) error {
	if s.Authority == "" {
		return nil
	}
	if _, err := readFile(s.Authority); !errors.Is(err, fs.ErrPermission) {
		return nil
	}
	return usererr.Usagef("--authority %s: permission denied, because the agent runs as user %d, who owns %s (the data directory), rather than as root; "+
		"copy the file into that directory, run 'chown %[2]d' on the copy, and pass the copy instead", s.Authority, uid, s.DataDir)
}

// worldReadable reports whether path is a regular file whose Unix permissions let every user read it.
func worldReadable(path string) (os.FileMode, bool) {
	info, err := os.Stat(path)
	if _, _, unix := fileOwner(path); err != nil || !unix || !info.Mode().IsRegular() {
		return 0, false
	}
	return info.Mode().Perm(), info.Mode()&0o004 != 0
}

// exposedWarning returns the warning for a world-readable file that holds a secret. The
// warning suggests a command that hides the file from other users. The argument reader
// is the ID of the user who must still be able to read the file.
func exposedWarning(path, contents string, mode os.FileMode, reader int) string {
	quoted := display.ShellQuote(path)
	fix := "chmod o-rwx " + quoted
	if uid, gid, _ := fileOwner(path); uid != reader {
		if u, err := user.LookupId(strconv.Itoa(reader)); err == nil && u.Gid != strconv.Itoa(gid) {
			fix = fmt.Sprintf("chgrp %s %s && chmod 0640 %s", u.Gid, quoted, quoted)
		}
	}
	return fmt.Sprintf("%s contains %s and is readable by all users (mode %04o); run: %s", path, contents, mode, fix)
}
