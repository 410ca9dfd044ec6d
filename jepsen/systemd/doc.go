// Package systemd tests the Debian package under real systemd.
//
// The tests build the package with GoReleaser, boot hosts with systemd-nspawn, and run the commands of the manual on them. They
// need root, the build tag "integration", and what ". .ci/tools" installs.
package systemd
