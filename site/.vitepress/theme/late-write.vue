<!-- The front page's stale-write demo. The reader can step two processes in any order, following the rules in bank.ts. -->
<script setup>
import { computed, onUnmounted, ref, watch } from 'vue';
import { act, openBank, suggest } from './bank.ts';

const TTL_MS = 2_000;
const TITLES = { plain: 'Only a lock', guarded: 'With Holdfast' };

const bank = ref(openBank());
const isExpiring = computed(() => bank.value.processes[bank.value.holder]?.isFrozen);

let timer;
watch(isExpiring, () => {
  clearTimeout(timer);
  if (isExpiring.value) timer = setTimeout(act, TTL_MS, bank.value, bank.value.holder, 'expire');
});
onUnmounted(() => clearTimeout(timer));

function listButtons(name, { token, isFrozen }) {
  const { holder } = bank.value;
  return [
    token
      ? { action: 'write', text: isFrozen ? 'Wake and write' : 'Write', isEnabled: true }
      : { action: 'acquire', text: 'Lock and read', isEnabled: !holder },
    { action: 'freeze', text: 'Freeze', isEnabled: holder === name && !isFrozen },
  ];
}

function describe(name, { token, isFrozen }) {
  if (!token) return 'no lock';
  if (!isFrozen) return 'holds the lock';
  return bank.value.holder === name ? 'frozen' : 'frozen, lock expired';
}
</script>

<template>
  <section class="late-write" aria-labelledby="late-write" :style="{ '--ttl': `${TTL_MS}ms` }">
    <header>
      <h3 id="late-write">Try to lose a deposit</h3>
      <button type="button" @click="bank = openBank()">Start again</button>
    </header>
    <p class="caption" aria-live="polite">{{ bank.caption }}</p>

    <div class="pair">
      <div
        v-for="(process, name) in bank.processes"
        :key="name"
        class="card"
        :class="{ holder: bank.holder === name, frozen: process.isFrozen }"
      >
        <header>
          <h4>{{ name }} adds {{ process.deposit }}</h4>
          <span v-if="process.token" class="token">token {{ process.token }}</span>
        </header>
        <p class="faint">{{ describe(name, process) }}</p>
        <div class="lease"><div /></div>
        <div class="buttons">
          <button
            v-for="({ action, text, isEnabled }, index) in listButtons(name, process)"
            :key="index"
            type="button"
            :class="{ suggested: suggest(bank) === `${name} ${action}` }"
            :aria-label="`${name}: ${text}`"
            :aria-disabled="!isEnabled"
            @click="isEnabled && act(bank, name, action)"
          >
            {{ text }}
          </button>
        </div>
      </div>
    </div>

    <p class="divider faint">the same steps, in two databases</p>

    <div class="pair">
      <div
        v-for="(account, kind) in bank.accounts"
        :key="kind"
        class="card"
        :class="[kind, account.balance < account.owed ? 'lost' : account.log.at(-1)?.kind]"
      >
        <header>
          <h4>{{ TITLES[kind] }}</h4>
          <span v-if="account.mark" :key="account.mark" class="token">newest token {{ account.mark }}</span>
        </header>
        <p>
          <strong :key="account.balance" class="balance">{{ account.balance }}</strong>
          <span class="verdict">{{ account.owed - account.balance || 'nothing' }} lost</span>
        </p>
        <ol>
          <li v-for="(entry, index) in account.log.slice(-4)" :key="index" :class="entry.kind">
            {{ entry.text }}
          </li>
        </ol>
      </div>
    </div>
  </section>
</template>

<style scoped src="./late-write.css"></style>
