import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { it } from 'node:test'
import { esbuild, root } from '../sim/compile.ts'
import { applyMutation } from './apply.ts'
import { mutations } from './mutations.ts'

it('every mutation compiles', async () => {
  for (const mutation of mutations) {
    const source = applyMutation(mutation, readFileSync(join(root, mutation.file), 'utf8'))
    await esbuild.transform(source, { loader: 'ts', sourcefile: mutation.name })
  }
})
