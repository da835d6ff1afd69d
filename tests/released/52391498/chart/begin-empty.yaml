updateCheck: false
history: false
beginEmpty: anew
