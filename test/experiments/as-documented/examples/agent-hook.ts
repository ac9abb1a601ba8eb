/** Plays two agents that each add a line to a file. The second one tries while the first one is in the middle of its edit. */
import { writeFileSync } from 'node:fs';
import { defineStory } from './support/story.ts';

export const story = defineStory({
  name: 'agent-hook',
  about: 'two coding agents edit one file: both edits stay, or one is lost',
  columns: ['with the lock', 'without'],
  expected: { 'lines in the file': 'ada ben' },
  controls: [
    {
      change: 'the hook takes no lock',
      edits: [['agent-hook.mjs', 'for (const path of files) await lockFile(hf, path);', '']],
      harm: { 'lines in the file': 'ada' },
    },
  ],
  async drive(app) {
    const file = 'names.txt';
    writeFileSync(app.path(file), '');
    const callHook = async (session_id: string, tool_input?: object): Promise<boolean> => {
      const hook = app.start(session_id, [process.execPath, 'agent-hook.mjs']);
      hook.child.stdin.end(JSON.stringify({ session_id, tool_input }));
      await hook.ended();
      return hook.child.exitCode === 0;
    };
    /** Returns the second half of the edit, unless the hook refuses. */
    const beginEdit = async (agent: string) => {
      const isAllowed = await callHook(agent, { file_path: file });
      app.say(isAllowed ? 'reads the file' : 'is told to come back later', agent);
      if (!isAllowed) return undefined;
      const before = app.read(file);
      return async (): Promise<void> => {
        writeFileSync(app.path(file), `${before}\n${agent}`);
        app.say('writes the file, and ends its session', agent);
        await callHook(agent);
      };
    };
    const [finishAda, finishBen] = [await beginEdit('ada'), await beginEdit('ben')];
    await finishBen?.();
    await finishAda?.();
    if (!finishBen) await (await beginEdit('ben'))?.();
    return { 'lines in the file': app.read(file).replaceAll('\n', ' ') };
  },
});
