// Package duel plays random stories against the built binary. In each, two claims meet a kind of storage system that
// is slow, down or misconfigured, while the sidecar and the driver restart and claims, classes and nodes are replaced.
// The seed also determines the sidecar's options and the claims' source. Then all is repaired, and these promises must hold,
// however the steps were timed. Each begins with the words by which a failure names it.
//
//   - DATA LOST: The volume of a bound claim exists. Its files, and those of a retained volume, are as they were written.
//   - DELETED EARLY: No volume, nor its directory, is deleted before the time that its event gave, unless the
//     administrator has ended the delay.
//   - DELETED TWICE: No volume asks for the deletion of a directory that another one has deleted.
//   - HELD: If volumes share no directory, no deletion waits for another volume unless their handles are equal.
//   - SHARED: No claim gets the volume to which another one has written.
//   - NOT SERVED: Each living claim is bound. If its request had to be replaced or its name was cut, it may instead get
//     an event with a way out, which must work.
//   - LEAKED: After the claims are deleted, each volume has a PersistentVolume or a report.
//   - NOT RECORDED: A Lease has had each volume that the driver was asked for.
//   - TOO MANY VOLUMES: A claim gets one volume, or one in each zone if its request had to be replaced and names are
//     unique only there. A driver that cuts names cannot show this.
//
// In the stories of TestRebindStories, a claim of a class that rebinds is deleted and created again, with one or two
// processes whose caches may lag. They promise this:
//
//   - DATA LOST: A claim is never bound to a volume for which DeleteVolume was called, and a volume keeps its files.
//   - EMPTY IN SILENCE: A claim that came in time gets no other volume without a Warning that names the earlier one.
//   - OTHER TENANT: With the value "true", no volume is rebound into a namespace that was created again.
//   - NOT SERVED: Each claim is bound, or has an event with a way out that works.
//
// In those of TestCompanyStories no delay ends, and the claim meets Available volumes, a second tenant, an undo by hand,
// a saved claim that names its volume, a restoring tool and temporary claims. They also promise this:
//
//   - WRONG VOLUME: Unless it is restored or Kubernetes chooses an Available volume, the claim gets the latest data of its
//     name, at once or by the advice of a Warning.
//   - SHARED: A claim of another name or namespace gets an empty volume, and so does one that is restored or temporary.
//   - LEAKED: The volume of a temporary claim does not wait for the delay.
//
// A seed always gives the same story. DUEL_SEEDS chooses them, such as 7 or 100-400.
package duel
