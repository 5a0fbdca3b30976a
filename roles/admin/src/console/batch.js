// The forms that select, copy, import and export configuration entries.
'use strict';

// A preview holds only for the fields that it was made of.
function removePreview() {
  document.querySelector('.reviewed')?.remove();
}

function guardBatch(form) {
  let edits = 0;

  function onEdit() {
    edits += 1;
    removePreview();
  }

  sendInBackground(form, { snapshot: () => edits, onEdit });
}

// The node closes the connection of a larger upload, and a browser then shows no reason.
function checkUploadSize({ target: field }) {
  const { countMax, bytesMax, tooLarge } = field.dataset;
  const bytes = [...field.files].reduce((sum, file) => sum + file.size, 0);
  field.setCustomValidity(field.files.length > Number(countMax) || bytes > Number(bytesMax) ? tooLarge : '');
  field.reportValidity();
}

function trackSelection(all) {
  const boxes = [...all.form.querySelectorAll('[name=entry]')];

  function show() {
    const count = boxes.filter(box => box.checked).length;
    all.checked = count === boxes.length;
    all.indeterminate = count > 0 && !all.checked;
    all.form.querySelector('button').disabled = count === 0;
  }

  all.parentElement.hidden = false;
  all.addEventListener('change', () => boxes.forEach(box => { box.checked = all.checked; }));
  all.form.addEventListener('change', show);
  // The browser restores the selection when the user comes back.
  addEventListener('pageshow', show);
}

document.querySelectorAll('form.batch').forEach(guardBatch);
document.querySelectorAll('form.selection #all').forEach(trackSelection);
document.querySelector('form.batch [type=file]')?.addEventListener('change', checkUploadSize);
document.querySelector('form.export')?.addEventListener('input', removePreview);
