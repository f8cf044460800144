// Package query has what the diagnostic commands, such as explain, status and check, have in common:
// flags, output formats, the connection to the driver, and API clients that only read.
//
// Each such command implements Command and embeds Base. Its output is called an Answer.
//
// # The ordinary path
//
//  1. query.go defines Command and Base, with the shared flags, their validation and logging.
//  2. connection.go adds kubectl's connection flags, and clients.go builds the API clients.
//     login.go limits the wait for a credential plugin.
//  3. progress.go tells the user what a slow command is reading.
//  4. output.go prints the Answer as a table, JSON or YAML.
//
// # Text for people
//
//   - page.go lays out lines and paragraphs, and table.go lays out tables.
//   - text.go escapes control characters and splits text into words.
//   - sort.go orders the rows of an Answer.
//   - shorten.go cuts a long message down to one line.
//   - advice.go tells the commands that an Answer suggests from those that it only quotes.
//   - commandline.go adds the user's connection flags to the suggested commands.
//
// # Arguments and the driver
//
//   - object.go parses the argument that names a claim or a PersistentVolume.
//   - complete.go provides shell completion.
//   - driver.go connects to the driver's socket.
//   - capabilities.go converts between the driver's capabilities and their names.
package query
