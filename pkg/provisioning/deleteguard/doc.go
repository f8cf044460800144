// Package deleteguard decides whether the volume of a PersistentVolume may be deleted now. A guard is one
// condition for that. One ordered table of guards serves the deleter, the commands explain and status,
// and the model in the tests, and also judges the twins of a volume. The caller describes the cluster
// as Objects, asks for the Verdict, and acts on it. The package does no I/O.
//
// A twin is another volume with the same handle or directory, or one inside the judged volume.
// docs/design/deletion.md has the rules and their reasons.
//
// # The ordinary path
//
//  1. gather.go collects the facts about a volume and its twins from the Objects. A caller
//     without a cache finds the twins with index.go.
//  2. facts.go declares those PVFacts.
//  3. guards.go has the table of guards, and asks them in order.
//  4. verdict.go declares the result.
//
// # Guards with their own files
//
//   - twins.go judges the twins that share the volume's directory, and handle.go those with its handle.
//     twinreasons.go puts their reasons into words.
//   - inside.go keeps a whole export, and a volume that has another PersistentVolume inside it.
//   - holders.go remembers which of many twins stays longest, so that they aren't all judged each time.
//   - rebind.go keeps a volume that a recreated claim may get back.
//
// # Other decisions
//
//   - leftover.go decides whether the provisioner may erase a volume that has no PersistentVolume.
//   - orphan.go decides whether it may repeat the request of a claim that no longer needs its volume.
//   - report.go decides whether and how a volume that stays is reported.
//   - backlog.go tells which delayed volumes put load on kube-controller-manager.
//   - owndirectory.go tells whether another PVC can get the directory of a volume.
package deleteguard
