/** `npm run operations`: main.ts, compiled as the tests are, so that a campaign does not see edits that are made meanwhile. */
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { bundle } from '../bundle.mjs'

const { modules } = await bundle([[join(import.meta.dirname, 'main.ts')]])
const [program] = modules
// Jobs are started by this name.
process.argv[1] = program
await import(pathToFileURL(program).href)
