// Package sweep tests every window between two requests. It plays a short story once to list its
// points, and then again for each point, with a fault, a user's action or both exactly there.
// The whole sidecar runs in simulated time. The package has only tests; test/README.md has the commands.
//
// A case is named story/point/fault/action:
//   - families_test.go lists the three families of stories, and faults_test.go the faults.
//   - stories_test.go and actions_test.go are the tables for volumes.
//   - capacity_stories_test.go and copy_stories_test.go have those of the other two families.
//   - users_test.go and undelete_test.go have what users do in stories and actions.
//   - world_test.go plays one case.
//
// These files surround the sidecar:
//   - process_test.go starts and ends processes, and requests_test.go connects them to fakeapi.
//   - watches_test.go stalls their watches, and says what a process could have known.
//   - driver_test.go is the CSI driver with its storage.
//   - kubernetes_test.go is the binder, the garbage collector and the two protection controllers.
//   - objects_test.go reads and writes objects for all but the sidecar.
//
// These judge a case:
//   - protections_test.go follows which files users expect to keep.
//   - rules_test.go has the rules for every story.
//   - capacity_rules_test.go and copy_rules_test.go add those of their families.
//   - exceptions_test.go has the documented limits.
//
// These run many cases:
//   - sweep_test.go has the tests, and cases_test.go chooses their cases.
//   - workers_test.go plays cases in child processes, and summary_test.go counts the results.
//
// These use the same world for other questions:
//   - churn_test.go shows that a sidecar forgets deleted PVCs, and census_test.go counts what it remembers.
//   - reads_test.go fails each read of a deletion while a cache is stale.
//   - secrets_test.go shows that every call has its Secret.
//   - wiring_test.go shows that the queues have their gates, and that saves have their own rate limit.
package sweep
