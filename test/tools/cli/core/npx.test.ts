import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { launchers, programName, whenNpxEnds } from '../../../../src/tools/cli/core/npx.ts'

describe('a hint', () => {
  it('names the program where it is installed, and never by npx', () => {
    const envs = [
      {},
      { npm_lifecycle_event: 'npx' },
      { npm_lifecycle_event: 'start', npm_package_name: 'roundhouse' },
    ]
    assert.deepEqual(envs.map(programName), ['roundhouse', 'node_modules/.bin/roundhouse', './roundhouse'])
  })
})

describe('a process started by npx', () => {
  it('exits when the shell of npx exits, and only then', t => {
    t.mock.timers.enable({ apis: ['setInterval'] })
    const npx = { npm_lifecycle_event: 'npx' }
    const cases = [
      [{ ...npx, npm_lifecycle_script: "'roundhouse'" }, 1],
      [{ ...npx, npm_lifecycle_script: 'roundhouse serve --port 1' }, 1],
      [{ ...npx, npm_lifecycle_script: 'roundhouse serve &' }, 0],
      [{ ...npx, npm_lifecycle_script: 'tsx server.ts' }, 0],
      [{ npm_lifecycle_event: 'start', npm_lifecycle_script: 'roundhouse serve' }, 0],
      [{}, 0],
    ] as const
    for (const [env, expected] of cases) {
      let [parent, ends] = [7, 0]
      whenNpxEnds(
        env,
        () => parent,
        () => {
          ends += 1
        },
      )
      t.mock.timers.tick(100)
      assert.equal(ends, 0)
      parent = 1
      t.mock.timers.tick(100)
      assert.equal(ends, expected, JSON.stringify(env))
    }
  })

  it('exits if npx had exited before it was loaded', t => {
    t.mock.timers.enable({ apis: ['setInterval'] })
    const env = { npm_lifecycle_event: 'npx', npm_lifecycle_script: 'roundhouse' }
    // Process 1 is init, 10 is npx, 11 is its shell, and 12 is this process.
    for (const [ppid, parentOfShell, group, expected] of [
      [11, 10, 10, 0],
      [10, 10, 10, 0],
      [11, 1, 10, 1],
      [1, 1, 10, 1],
      // A node of `dev start` has its own group.
      [10, 10, 12, 0],
    ] as const) {
      const stat = (pid: number) => ({
        isShell: pid === 11,
        parent: pid === 11 ? parentOfShell : 0,
        group: pid > 10 ? group : pid,
      })
      const onEnd = t.mock.fn()
      whenNpxEnds(env, () => launchers({ pid: 12, ppid }, stat), onEnd)
      t.mock.timers.tick(100)
      assert.equal(onEnd.mock.callCount(), expected, `${ppid} ${parentOfShell} ${group}`)
    }
  })
})
