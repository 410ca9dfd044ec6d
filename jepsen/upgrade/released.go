// Package upgrade tests the current version against the released ones: rolling
// upgrades of mixed clusters, and the data directories, exports and backups that
// the released binaries wrote.
//
// The data directories in testdata are opened in-process. The other tests build
// binaries and need the "integration" tag and the repository's full history.
package upgrade

// The commits of the released versions.
const (
	// Released is version 0.1.0.
	Released = "f258ae5aec3ac96536aa56a496bfb7ace15c9553"
	// released020 is version 0.2.0.
	released020 = "e942e4d3aa7b3b85a939eacc073eb283b6f1c66b"
	// released030 is version 0.3.0.
	released030 = "137307f1004d68cf59c34532e9373428e7c57285"
	// released040 is version 0.4.0.
	released040 = "4174005396db81f5574868abfeef76d6b3d2bb98"
	// released050 is version 0.5.0.
	released050 = "85d5c32251648d2a5605dc5ff0be95ce093756ad"
)

// LastRelease is the commit of the newest release.
const LastRelease = released050
