/** The client of the previous release, which is built from the Git history, keeps its guarantees across doublings. */
import { describe } from 'node:test'
import { pathToFileURL } from 'node:url'
import { testClients } from '../cluster/node/doubling/clients.ts'
import { buildCommit, hasCommit } from '../support/other-commit.ts'
import { previousCommit } from './under-load.ts'

async function previousConnect() {
  const entry = new URL('client/entry.js', pathToFileURL(buildCommit(previousCommit)))
  return (await import(entry.href)).connect
}

describe('the previous client across two doublings', { skip: !hasCommit(previousCommit) }, () =>
  testClients(previousConnect),
)
