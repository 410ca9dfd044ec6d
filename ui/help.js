// The Help view. It is built in because clusters often run without internet access.
import { Section } from './common.js'
import { html } from './html.js'

const terms = [
  ['Eventual keyspace', 'Replicated by gossip. Every replica accepts writes, even during a partition, and the replicas converge afterwards.'],
  ['Strong keyspace', 'Replicated by Raft among the servers. Writes, locks and linearizable reads need a quorum: a majority of the voters.'],
  ['Failure tolerance', 'How many more voters can fail before a strong keyspace loses its quorum. The header shows the lowest value in the cluster.'],
  ['Suspect, failed', 'A suspect node has stopped responding. It is marked as failed unless it responds again soon.'],
  ['Stale', 'A figure or check result that could not be refreshed, usually because its node is unreachable. It is the last known value.'],
  ['Replication lag', 'The age of a write when it arrives at another node. It includes any difference between the two clocks.'],
  ['Conflict', 'A key with concurrent values: nodes wrote it without having seen each other\'s writes. Reads return the newest value, and the next put replaces them all.'],
  ['Fencing token', 'A number that increases with each grant of a lock, so that other systems can reject a former holder.'],
]

const manual = 'https://github.com/meshkv/meshkv/blob/main/'

const pages = [
  ['README.md', 'Overview'],
  ['docs/reference/glossary.md', 'Glossary'],
  ['docs/reference/warnings.md', 'Warnings and their fixes'],
  ['docs/README.md', 'The manual, by task'],
  ['docs/reference/cli.md', 'Commands'],
]

const shortcuts = [['1 to 7', 'Switch views'], ['/', 'Focus the filter'], ['↑ ↓', 'Move through the keys'], ['Escape', 'Close the open key']]

/** @param {{items: string[][]}} props */
const Definitions = ({ items }) => html`<dl class="definitions">${items.map(([term, text]) => html`<div key=${term}><dt>${term}</dt><dd>${text}</dd></div>`)}</dl>`

export const Help = () => html`
  <${Section} id="terms" title="Terms"><${Definitions} items=${terms} /><//>
  <${Section} id="shortcuts" title="Keyboard shortcuts"><${Definitions} items=${shortcuts} /><//>
  <${Section} id="manual" title="Manual">
    <ul>${pages.map(([page, title]) => html`<li key=${page}><a href=${manual + page} target="_blank" rel="noreferrer">${title}</a></li>`)}</ul>
    <p>Without internet access, read the copy in <code>/usr/share/doc/meshkv</code>, which the package installs. <code>meshkv doctor</code> checks every node and suggests fixes, and <code>meshkv help --all</code> lists all commands.</p>
  <//>`
